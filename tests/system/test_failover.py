"""A stateless service under constant load, while daemons, engines, hosts, links and clocks fail.

The last steps add a project with `failover` behind a slow link. `ORCA_BED_ROUNDS` repeats the scenario on new hosts.
"""

import contextlib
import hashlib
import itertools
import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from tests.support import tour
from tests.support.apps.failover import failover_view, restart_daemon
from tests.support.apps.small_projects import FileStore
from tests.support.hosts.cluster import member_state, running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.slow_links import limited_rate
from tests.support.screen import screen
from tests.support.service_files import WEB_IMAGE, worker
from tests.support.waiting import pause, until
from tests.system import jumping_clock
from tests.system.web_service import REPLICAS, WebService, is_healthy, observed_replicas

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # a replacement has a limit on real time
ROUNDS = int(os.environ.get("ORCA_BED_ROUNDS", "1"))
ROUTED_AROUND_S = 3.0
REPLACED_S = 30.0
"""The promised 10 s, and what two cores need to start the containers of three hosts."""
HOUR_S = 3600
ROLLOUTS = ("deploy orca/", "scale", "restart", "rollback", "stop")
"""The slow steps of the tour. `test_remote_access.py` runs them across hosts, with Wasm."""


def configure(host):
    """Give the daemon a clock that can jump, and a small pool, because the hosts' files may be in memory."""
    host.program = (shutil.copy(jumping_clock.__file__, host.directory), str(host.directory / "clock"))
    host.path("/etc/cluster.toml").write_text(f"[failover]\nfile_bytes_max = {2**30}\n")
    host.options = ("--config", "/etc/cluster.toml")


@pytest.fixture(scope="module", params=range(1, ROUNDS + 1), ids="round{}".format)
def round_number(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(round_number):
    with running_cluster([current_docker()] * 4, size=3, configure=configure) as running:
        yield running


@pytest.fixture(scope="module")
def deployed(cluster):
    service = WebService(cluster)
    service.deploy(cluster.hosts[0], "first")
    service.check()
    return service


@pytest.fixture
def web(cluster, deployed):
    yield deployed
    cluster.heal()
    deployed.check()

    # Link faults of consecutive steps count as one, and can make a node sick. Its replicas may then move until its
    # links have passed two checks, which must not happen during the next step.
    wait_for(lambda: not any(map(failed_links, cluster.live)), "no node reports a failed link")
    deployed.wait_until_settled()


def failed_links(observer):
    return [peer for one in observer.ask("/v1/status")["nodes"] for peer in one["facts"]["failed_links"]]


def engine_error(observer, host):
    """Return why Docker is unavailable on `host`, as `observer` reports it; empty if it is available."""
    nodes = [one["facts"] for one in observer.ask("/v1/status")["nodes"] if one["facts"]["name"] == host.name]
    runtimes = [one for facts in nodes for one in facts["runtimes"] if one["kind"] == "docker"]
    return "".join(one["reason"] for one in runtimes if not one["is_available"])


def test_update_under_load_fails_no_request_on_any_node(cluster, web):
    with web.load(cluster.live) as load:
        web.deploy(cluster.hosts[1], "updated")
    assert load.failures() == []
    assert len(load.asked) > 20
    assert [host.request("/web/") for host in cluster.live] == ["updated\n"] * 3


def test_hung_engine_is_reported_and_fails_no_request(cluster, web):
    observer, _, hung = cluster.live
    with web.load(cluster.live) as load:
        hung.freeze_engine()
        until(lambda: engine_error(observer, hung), "the engine is reported as unavailable")
        hung.thaw_engine()
        until(lambda: not engine_error(observer, hung), "the engine is available again")
    assert load.failures() == []
    assert len(web.container_ids()) == REPLICAS


def test_exec_reaches_any_replica_from_any_host(cluster, web):
    asking, _, killed = cluster.live
    replicas = {one["slot"] + 1: one for one in observed_replicas(asking)}
    by_host = {one["node_name"]: number for number, one in replicas.items()}
    assert len(by_host) == 3
    for host in cluster.live:
        for number in by_host.values():
            command = ("exec", "-i", f"web.{number}", "--", "sh", "-c", "cat; echo $ORCA_ALLOCATION; exit 7")
            done = host.orca(*command, stdin="input\n")
            assert (done.code, done.out) == (7, f"input\n{replicas[number]['id']}\n"), f"{host.name}: {done}"
        host.orca("logs", "web").good()
        assert [one["problem"] for one in host.json("stats", "web")["stats"]] == [""] * REPLICAS
    number = by_host[killed.name]
    killed.kill()
    failed = asking.orca("exec", f"web.{number}", "--", "true")
    assert failed.code != 0
    assert f"{killed.name} ({replicas[number]['node']}) is unreachable" in failed.err
    assert "last seen" in failed.err


def test_containers_of_a_killed_node_keep_serving(cluster, web):
    killed = cluster.hosts[1]
    # A busy host can take longer to start a daemon than the cluster waits by default before it replaces replicas.
    patient = 'disconnect = { replace_after = "5m" }\nplacement = { spread = "zone" }'
    killed.deploy(worker("patient", "exec sleep 1000", replicas=REPLICAS, more=patient))
    before = killed.container_ids("default/patient")
    assert before
    with web.load(cluster.others(killed)) as load:
        killed.kill()
        began = time.monotonic()
        cluster.heal()
        web.wait_until_settled()
    assert load.failures(after=began + ROUTED_AROUND_S) == []
    wait_for(lambda: is_healthy(killed, service="default/patient"), "its replicas are ready again")
    assert killed.container_ids("default/patient") == before
    cluster.orca("rm", "--yes", "patient")


def test_update_whose_later_replicas_crash_fails_at_full_strength_across_a_leader_change(cluster, web):
    leader, service, patient = cluster.leader(), "default/flaky", 'disconnect = { replace_after = "5m" }'
    observer = cluster.others(leader)[0]
    observer.deploy(worker("flaky", "exec sleep 1000", replicas=3, more=patient))
    only_first = "env | grep -qx ORCA_SLOT=1 && exec sleep 1000; sleep 0.2; exit 7"
    observer.deploy(worker("flaky", only_first, replicas=3, more=patient), "--detach")

    def working():
        labels = [one.container["Config"]["Labels"] for one in cluster.replicas(service)]
        count = sum("1" in {one["orca.revision"], one["orca.slot"]} for one in labels)
        assert count, "the service is down"
        return count

    def has_failed():
        state = observer.ask(f"/v1/services/{service}")["service"]["rollout"]["state"]
        assert state != "completed"
        return state == "failed"

    wait_for(lambda: working() and any(one["restarts"] for one in observed_replicas(observer, service)), "one crashes")
    leader.kill()
    cluster.heal()
    wait_for(lambda: working() and has_failed(), "the rollout fails")
    wait_for(lambda: working() >= 3, "the old revision makes up for the crashed replicas")
    cluster.orca("rm", "--yes", "flaky")
    listing = ("ps", "-aq", "--filter", f"label=orca.service={service}")
    wait_for(lambda: not any(host.docker(*listing) for host in cluster.live), "no container is left")


def test_leader_power_loss_fails_no_request_after_three_seconds(cluster, web):
    lost = cluster.leader()
    first, second = cluster.others(lost)
    with cluster.placing_on(lost):
        first.deploy(worker("lone", "exec sleep 1000"))
    (loss,) = first.json("doctor", "--if-lost", lost.name)["nodes"]
    outages = {one["subject"]: one for one in loss["impacts"] if one["down_s"] or one["stays_down"]}
    assert (list(outages), loss["keeps_quorum"], loss["has_room"]) == (["lone"], True, True), loss
    with web.load([first, second]) as load:
        lost.cut_power()
        began = time.monotonic()
        until(lambda: is_healthy(first, without=lost), "all replicas run on the other hosts", REPLACED_S)
        until(lambda: cluster.replicas("default/lone"), "the single replica is replaced, as predicted")
        print(f"predicted {loss['down_s']} s, took {time.monotonic() - began:.1f} s")  # noqa: T201 - for `pytest -rP`
        until(lambda: member_state(second, lost) == "failed", "the host is reported as failed")
        web.deploy(second, "after-power-loss")
    assert load.failures(after=began + ROUTED_AROUND_S) == []
    cluster.power_on(lost)
    cluster.orca("rm", "--yes", "lone")


def test_deploy_succeeds_while_the_leader_is_paused(cluster, web):
    paused = cluster.leader()
    others = cluster.others(paused)
    with web.load(others) as load:
        paused.send(signal.SIGSTOP)
        began = time.monotonic()
        try:
            until(lambda: member_state(others[0], paused) == "failed", "the node is reported as failed")
            web.deploy(others[0], "during-pause")
        finally:
            paused.send(signal.SIGCONT)
        web.wait_until_settled()
    assert load.failures(after=began + ROUTED_AROUND_S) == []


def test_partitioned_host_keeps_serving_and_leaves_no_duplicates_after_healing(cluster, web):
    cut = next(host for host in cluster.others(cluster.leader()) if host.container_ids("default/web"))
    others = cluster.others(cut)
    with web.load(others) as load:
        cut.network.unplug()
        began = time.monotonic()
        until(lambda: is_healthy(others[0], without=cut), "all replicas run on the other hosts", REPLACED_S)
        assert cut.request("/web/") == f"{web.version}\n"
        assert cut.orca("restart", "web", "--detach").code != 0, "it must not accept a change alone"
    assert load.failures(after=began + ROUTED_AROUND_S) == []
    with web.load(others) as load:
        cut.network.plug()
        web.wait_until_settled()
    assert load.failures() == []


def test_two_disconnected_hosts_relay_through_the_third_and_nothing_moves(cluster, web):
    web.deploy(cluster.hosts[0], "spread-again")
    web.check()
    leader, before = cluster.leader(), web.container_ids()
    first, second = cluster.others(leader)
    with web.load(cluster.live) as load:
        first.network.block("-s", second.address)
        began = time.monotonic()
        pause(ROUTED_AROUND_S + 6)
    assert load.failures(after=began + ROUTED_AROUND_S) == []
    assert [member_state(leader, host) for host in cluster.live] == ["alive"] * 3
    assert web.container_ids() == before
    assert cluster.leader() is leader


def test_clock_jumps_change_nothing(cluster, web):
    leader, before = cluster.leader(), web.container_ids()
    other = cluster.others(leader)[0]
    with web.load(cluster.live) as load:
        for host, offset_s in ((leader, HOUR_S), (other, -HOUR_S), (leader, -HOUR_S), (leader, 0), (other, 0)):
            (host.directory / "clock").write_text(str(offset_s))
            pause(1.5)  # longer than an election takes to begin
            reply = host.ask("/v1/quorum")
            assert abs(reply.get("host_clock_lead_ms", 0) / 1000 - offset_s) < 60, "the host's clock did not jump"
            assert abs(reply["observation"]["at_ms"] / 1000 - time.time()) < 60
        assert cluster.leader() is leader
    assert load.failures() == []
    assert web.container_ids() == before


SHOP = """
name: shop
x-box: &box {image: "IMAGE", pull_policy: never, command: sleep 1000, stop_grace_period: 1s}
services:
  migrate: {<<: *box, command: "sh -c 'exit RELEASE'"}
  site:
    <<: *box
    command: sh -c 'mkdir -p /www; echo RELEASE > /www/index.html; exec httpd -f -p 8000 -h /www'
    ports: ["127.0.0.1:3100:8000"]
    labels: {orca.domain: shop.test}
    depends_on: {migrate: {condition: service_completed_successfully}}
  a: {<<: *box, volumes: ["one:/one"]}
  b: {<<: *box, volumes: ["one:/one"], network_mode: "service:a"}
  c: {<<: *box, volumes: ["./media:/media"], network_mode: "service:a"}
volumes: {one: {}}
""".replace("IMAGE", WEB_IMAGE)


def test_site_outlives_a_failed_migration_and_a_stopped_engine(cluster, web):
    """Its port and its group belong on the host of the deploy, which by ID would be the last choice."""
    ids = {one["facts"]["name"]: one["facts"]["id"] for one in cluster.live[0].ask("/v1/status")["nodes"]}
    home = max(cluster.live, key=lambda host: ids[host.name])
    others, file, names = cluster.others(home), home.path("shop.yaml"), ["shop/site", "shop/c", "shop/b", "shop/a"]
    file.write_text(SHOP.replace("RELEASE", "0").replace("3100", "80"))
    refused = home.orca("plan", "--json", "shop.yaml")
    assert (refused.code, "80/tcp is taken by Orca's ingress" in refused.out) == (1, True), refused
    file.write_text(SHOP.replace("RELEASE", "0"))
    plans = [one for one in home.json("plan", "shop.yaml")["services"] if one["service"] in names]
    assert [one["node_name"] for plan in plans for one in plan["placements"]] == [home.name] * 4
    home.orca("deploy", "shop.yaml").good()
    assert all(map(home.container_ids, names))
    file.write_text(SHOP.replace("RELEASE", "1"))
    failed = home.orca("deploy", "shop.yaml")
    assert (failed.code, "error: shop/site: waiting for shop/migrate" in failed.err) == (1, True), failed

    home.stop_engine()
    try:
        wait_for(lambda: engine_error(others[0], home), "the engine is reported as unavailable")
        wait_for(lambda: any(host.container_ids("shop/site") for host in others), "the site runs on another host")
        wait_for(lambda: cluster.request(others[0], "shop.test", "/").text == "0\n", "the old release serves")
        assert [one["is_ready"] for one in observed_replicas(others[0], "shop/a")] == [False]
        assert not any(host.container_ids("shop/a") for host in others)
    finally:
        home.start_engine()
    cluster.orca("rm", "--yes", *names, "shop/migrate")


def take_turns(hosts, steps, alive):
    """Type each of `steps` into `orca shell` on the next of `hosts`."""
    with contextlib.ExitStack() as stack:
        screens = [stack.enter_context(screen("shell", rows=80, columns=160, host=host)) for host in hosts]
        for shown in screens:
            shown.wait_for(f"{alive} alive")
        for step, shown in zip(steps, itertools.cycle(screens)):
            tour.take(shown, step, name="site", alive=alive)


def test_tour_works_from_any_host(cluster, web, round_number):
    """The hosts take turns. In the second round each takes the whole tour, and again while the leader is down."""
    for host in cluster.live:
        host.path("orca").unlink(missing_ok=True)
        tour.lay_out(host.path("."), "site")
        host.docker("build", "-q", "-t", tour.IMAGE, "-", stdin=tour.DOCKERFILE.encode())
    if round_number != 2:
        take_turns(cluster.live, [step for step in tour.commands() if not step.startswith(ROLLOUTS)], "3 of 3")
        return
    for host in cluster.live:
        take_turns([host], tour.commands(), "3 of 3")
    lost = cluster.leader()
    lost.cut_power()
    for host in cluster.live:
        take_turns([host], tour.commands(), "2 of 3")
    cluster.power_on(lost)


def test_node_joins_during_a_rollout(cluster, web):
    members, new = cluster.live, cluster.hosts[3]
    cluster.provision([new])
    with web.load(members) as load, ThreadPoolExecutor(1) as thread:
        deploying = thread.submit(web.deploy, members[1], "during-join")
        cluster.join([new])
        deploying.result()
        wait_for(lambda: new.request("/web/") == "during-join\n", "the new node serves the new version")
    assert load.failures() == []
    assert len({one["revision"] for host in cluster.live for one in observed_replicas(host)}) == 1


def test_file_that_outlasts_the_hold_timeout_fails_neither_its_request_nor_another(cluster, web):
    """At 20 Mbit/s, one copy of the file takes over twice the timeout. It appears at once, so pacing cannot help."""
    hold_timeout_s = 3
    video = os.urandom(16_000_000)
    files = FileStore(cluster, "files")
    owner = files.deploy(hold_timeout=f"{hold_timeout_s}s")
    others = cluster.others(owner)

    with ThreadPoolExecutor(1) as thread, limited_rate(owner.network, 20):
        upload = thread.submit(files.post, owner, "video", [video], "collect")
        until(lambda: upload.done() or files.find(owner, "live", "video", "-print"), "the file is in the volume")
        began = time.monotonic()
        comment = files.post(others[0], "comment", [b"x"])
        waited_s = time.monotonic() - began
        assert (upload.result().status, comment.status) == (201, 201)
    assert waited_s > hold_timeout_s, "the small request did not wait behind the file"

    def digests_on_standbys():
        return [word for host in others for word in files.find(host, "snapshots", "video", "-exec sha256sum {} +")]

    wait_for(lambda: hashlib.sha256(video).hexdigest() in digests_on_standbys(), "a standby has the whole file")


def test_files_outside_the_volumes_are_named_until_they_are_called_disposable(cluster):
    files = FileStore(cluster, "files")
    owner = files.deploy()
    assert "outside its volumes" not in cluster.orca("status").out, "what it has in /tmp is no data"

    def write_outside():
        wait_for(lambda: files.post(owner, "first", [b"x"]).status == 201, "the app serves")
        cluster.orca("exec", "files/app", "--", "sh", "-c", "mkdir -p /srv/orders; echo 1 >/srv/orders/1")
        wait_for(lambda: "/srv/orders" in cluster.orca("status").out, "the status names the directory")

    def app_starts():
        """Leave out the replicas of web, one of which is being rebalanced to the node that has just joined."""
        return {start for start in cluster.container_starts() if start[0].startswith("/orca-files-app-")}

    write_outside()
    assert "/srv/orders" in cluster.operator.orca("doctor").out
    restart_daemon(owner)
    wait_for(lambda: "/srv/orders" in owner.orca("status").out, "the restarted daemon finds the directory too")
    wait_for(lambda: "/srv/orders" in cluster.orca("status").out, "the cluster learns of it again")

    (container,) = app_starts()
    files.deploy(disposable=["/srv/orders"])
    wait_for(lambda: "/srv/orders" not in cluster.orca("status").out, "the directory is silenced")
    assert app_starts() == {container}


def test_restore_to_just_after_a_restore_does_not_bring_back_what_that_removed(cluster):
    files = FileStore(cluster, "twice")
    owner = files.deploy()

    def post(file):
        wait_for(lambda: files.post(owner, file, [b"x"]).status == 201, f"the file {file} is stored")

    def restore(at_s):
        cluster.orca("restore", "twice", "--at", datetime.fromtimestamp(at_s, UTC).isoformat(), "--yes")
        return set(cluster.orca("exec", "twice/app", "--", "ls", "/data").out.split())

    # A patch confirms a small write, and the snapshot that a restore needs follows up to two seconds later.
    wait_for(lambda: files.find(owner, "snapshots", "first", "-print"), "a snapshot has the first file")

    # Of the snapshots within the same ten seconds, only the last and the pinned ones stay.
    pause(10 - time.time() % 10)
    before_mistake_s = time.time()
    pause(0.2)
    post("mistake")
    assert restore(before_mistake_s) == {"first"}

    after_restore_s = time.time()
    for file in ("later", "last", "very-last"):
        post(file)
    assert restore(after_restore_s) == {"first"}
    files.remove()


def test_down_with_volumes_leaves_no_volume_on_former_owners(cluster):
    files = FileStore(cluster, "files")
    standbys = [standby["node_name"] for standby in failover_view(files)["standbys"]]
    for host in cluster.live:
        if host.name in standbys:
            files.move_to(host)

    files.remove()
    for host in cluster.live:
        assert "files" not in host.docker("volume", "ls", "--quiet"), host.name
