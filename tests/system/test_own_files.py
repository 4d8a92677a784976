"""A container's files outside its volumes outlast whatever Compose would have kept the container through."""

import os
import random
import threading

import pytest

from tests.support.apps.failover import wait_for_protection
from tests.support.apps.small_projects import SmallProject
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.compose_files import deploy_compose
from tests.support.hosts.engines import current_docker, old_docker
from tests.support.images import WEB_IMAGE
from tests.support.random_files import MANIFEST, RandomFiles
from tests.support.waiting import pause

pytestmark = pytest.mark.steps
FIRST_START = """
if [ ! -e /app/key ]; then
  mkdir -p /app/uploads; echo generated >/app/key; chown 7:8 /app/key; chmod 600 /app/key
  ln -s key /app/link; chown 7 /bin/busybox; rm /bin/nslookup
fi
"""
SERVE = "exec httpd -f -p 8080 -h /app"
SEED = int(os.environ.get("ORCA_FILE_SEEDS", "").split(" ")[0] or random.randrange(10**6))


@pytest.fixture(scope="module")
def cluster():
    """The engines keep their layers in different ways, and files move between them."""
    with running_cluster([current_docker(), current_docker(), old_docker()]) as running:
        yield running


def replica_of(cluster, service):
    (replica,) = cluster.ready_replicas(service)
    return replica


def run_in(cluster, service, script):
    replica = replica_of(cluster, service)
    return replica.host.docker("exec", replica.container["Id"], "sh", "-c", script)


def wait_for_first_start(cluster, service):
    wait_for(
        lambda: "No such file" in run_in(cluster, service, "ls /bin/nslookup 2>&1; true"), "the first start has ended"
    )


class Comparison:
    """Writes the same random files into a service's replica, and into a plain container that Docker restarts."""

    def __init__(self, cluster, service):
        self._cluster = cluster
        self._service = service
        self._files = RandomFiles(random.Random(f"{SEED} {service}"))
        self._host = cluster.hosts[0]
        wait_for_first_start(cluster, service)
        self._plain = self._host.docker("run", "--detach", "--pull=never", WEB_IMAGE, "sleep", "9999").strip()
        self._in_plain(FIRST_START)

    def _in_plain(self, script):
        self._host.docker("start", self._plain)  # its host may have rebooted
        return self._host.docker("exec", self._plain, "sh", "-c", script)

    def write(self):
        script = self._files.script()
        run_in(self._cluster, self._service, script)
        self._in_plain(script)

    def check(self):
        self._host.docker("restart", "--time=0", self._plain)
        kept_by_docker = self._in_plain(MANIFEST)
        assert "/app/key" in kept_by_docker
        assert run_in(self._cluster, self._service, MANIFEST) == kept_by_docker, f"ORCA_FILE_SEEDS={SEED}"

    def check_after(self, *commands):
        """Run each of `orca`'s commands, and return whether the replica still has the same container."""
        self.write()
        before = replica_of(self._cluster, self._service).container["Id"]
        for command in commands:
            self._cluster.orca(*command)
        self.check()
        return replica_of(self._cluster, self._service).container["Id"] == before


def deploy_stateless(cluster, name, script, **settings):
    service = {"image": WEB_IMAGE, "pull_policy": "never", "restart": "always", "stop_grace_period": "1s"}
    service |= {"command": ["sh", "-c", script.replace("$", "$$")], "expose": ["8080"], **settings}
    secrets = {"secrets": {"token": {"file": "./token"}}} if "secrets" in settings else {}
    cluster.operator.path(name).mkdir(exist_ok=True)
    cluster.operator.path(f"{name}/token").write_text("Ibis-token-6677")
    deploy_compose(cluster.operator, name, {"name": name, "services": {"app": service}, **secrets})
    return f"{name}/app"


def set_aside(cluster, project):
    return [path for host in cluster.hosts for path in (host.data / "set-aside-files").glob(f"{project}-*")]


def test_files_of_a_project_that_fails_over_outlast_a_restart_a_switchover_and_a_reboot(cluster):
    project = SmallProject(cluster, "gallery", FIRST_START + SERVE, is_routed=True)
    project.submit()
    service = "gallery/app"
    wait_for(lambda: "its volumes (/app/key)" in cluster.orca("status").out, "the key of a first start counts")
    wait_for_protection(project)

    files = Comparison(cluster, service)
    assert files.check_after(["restart", service])
    assert files.check_after(["stop", service], ["start", service])

    run_in(cluster, service, "busybox truncate -s 1100M /export")
    for host in cluster.others(wait_for_protection(project)):
        files.write()
        project.move_to(host)
        files.check()
    assert run_in(cluster, service, "busybox stat -c %s /export; rm /export").strip() == str(1100 * 2**20)

    owner = wait_for_protection(project)
    files.write()
    owner.shut_down()
    replica_of(cluster, service)
    cluster.power_on(owner)
    files.check()
    assert set_aside(cluster, "gallery") == []


def test_deleted_file_is_copied_from_a_snapshot_through_a_node_that_is_not_the_owner(cluster):
    owner = wait_for_protection(SmallProject(cluster, "gallery", ""))
    other = cluster.others(owner)[0]
    run_in(cluster, "gallery/app", "mkdir /data/album; head -c 3000000 /dev/urandom >/data/album/photo")
    digest = run_in(cluster, "gallery/app", "sha256sum </data/album/photo")
    wait_for(lambda: other.orca("restore", "--list", "gallery/app:/data/album/photo").code == 0, "a snapshot has it")
    pause(10)  # the history keeps one snapshot of each such period
    run_in(cluster, "gallery/app", "rm -r /data/album")

    wait_for(
        lambda: "it last existed at" in other.orca("restore", "--list", "gallery/data:/album/photo").out,
        "a snapshot lacks it",
    )
    other.orca("cp", "--last", "gallery/app:/data/album", "/srv").good()
    assert other.run("sh", "-c", "sha256sum </srv/album/photo").good().out == digest

    nodes = {node["name"]: node["usage"] for node in other.orca("disk", "--json").good().json()["nodes"]}
    sizes = {(one["kind"], one["name"]): one["size_bytes"] for one in nodes[owner.name]}
    assert None not in sizes.values()
    assert sizes["history", "gallery"] > 3_000_000 > sizes["volume", "gallery/data"]
    assert min(sizes["pool reserve", ""], sizes["images", ""]) > 2**20
    assert "standby copy" in {one["kind"] for one in nodes[other.name]}


def test_takeover_does_not_wait_for_the_files_and_the_former_owner_sets_them_aside(cluster):
    project = SmallProject(cluster, "gallery", "")
    owner = wait_for_protection(project)
    run_in(cluster, "gallery/app", "echo photo >/app/uploads/before-power-cut")
    owner.run("sync").good()
    owner.cut_power()
    wait_for(lambda: cluster.replicas("gallery/app"), "a standby runs the app")
    cluster.power_on(owner)

    (directory,) = wait_for(lambda: set_aside(cluster, "gallery"), "the files are set aside")
    assert "until" not in directory.name
    assert (directory / "app/uploads/before-power-cut").read_text() == "photo\n"
    wait_for(lambda: directory.name in cluster.orca("events").out, "an event names the directory")
    assert f"rm -r {directory}" in cluster.orca("disk", owner.name).out
    project.remove()


def test_replica_that_stops_first_hands_over_every_write_in_a_restart_a_drain_and_a_stop(cluster):
    counter = "(while :; do n=$(wc -l </count); echo $n >>/count; echo counted $n; sleep 0.05; done) &"
    script = f"{FIRST_START} touch /count; {counter} {SERVE}"
    service = deploy_stateless(cluster, "plain", script, deploy={"update_config": {"order": "stop-first"}})
    files = Comparison(cluster, service)
    assert files.check_after(["restart", service])

    host = replica_of(cluster, service).host
    assert not files.check_after(["drain", host.name], ["undrain", host.name])

    host = replica_of(cluster, service).host
    assert not files.check_after(["stop", service], ["drain", host.name], ["start", service], ["undrain", host.name])
    wait_for(lambda: not host.docker("ps", "-aq", f"--filter=label=orca.service={service}"), "the old one is removed")

    lines = cluster.orca("logs", service, "--since", "1h").out.splitlines()
    counted = [line.split()[-1] for line in lines if "counted" in line]
    assert len(counted) == len(set(counted)) > 0, "no successor has begun from an earlier state"
    assert set_aside(cluster, "plain") == []


def test_fresh_restart_and_a_changed_service_start_from_the_image(cluster):
    service = "plain/app"
    for replace in (
        lambda: cluster.orca("restart", "--fresh", service),
        lambda: deploy_stateless(cluster, "plain", FIRST_START + SERVE, volumes=["/data"]),
    ):
        run_in(cluster, service, "touch /earlier")
        replace()
        assert "earlier" not in run_in(cluster, service, "ls /")

    cluster.orca("stop", service)
    cluster.orca("down", "--yes", "--volumes", "plain")
    for host in cluster.hosts:
        wait_for(lambda host=host: not host.docker("ps", "-aq", f"--filter=label=orca.service={service}"), "it is gone")
        assert "plain" not in host.docker("volume", "ls", "--quiet")


def test_requests_wait_while_the_only_replica_restarts_slowly(cluster):
    script = f"{FIRST_START} [ ! -e /slow ] || sleep 7; rm -f /slow; {SERVE}"
    service = deploy_stateless(cluster, "site", script, secrets=["token"], **{"x-orca": {"domain": "site.test"}})
    wait_for_first_start(cluster, service)
    before = replica_of(cluster, service)
    run_in(cluster, service, "touch /slow")
    statuses = []
    has_restarted = threading.Event()

    def visit():
        while not has_restarted.wait(0.1):
            statuses.append(cluster.request(cluster.others(before.host)[0], "site.test", "/key").status)

    visitor = threading.Thread(target=visit)
    visitor.start()
    try:
        cluster.orca("cordon", before.host.name)
        cluster.orca("restart", service)
        cluster.orca("uncordon", before.host.name)
        wait_for(lambda: "slow" not in run_in(cluster, service, "ls /"), "it has started")
    finally:
        has_restarted.set()
        visitor.join()

    assert set(statuses) == {200}
    assert replica_of(cluster, service).container["Id"] == before.container["Id"]


def test_stopped_container_with_a_secret_outlasts_a_reboot_and_can_then_move(cluster):
    service = "site/app"
    with cluster.placing_on(cluster.hosts[1]):
        cluster.orca("restart", "--fresh", service)
    files = Comparison(cluster, service)
    host = replica_of(cluster, service).host

    for has_moved in (False, True):
        before = replica_of(cluster, service).container["Id"]
        files.write()
        cluster.orca("stop", service)
        host.shut_down()
        cluster.power_on(host)
        assert cluster.orca("logs", service).err == ""
        if has_moved:
            cluster.orca("drain", host.name)
        cluster.orca("start", service)
        files.check()
        assert (replica_of(cluster, service).container["Id"] != before) == has_moved
    cluster.orca("undrain", host.name)


def test_stateless_replica_has_its_files_on_another_host_while_its_own_is_shut_down(cluster):
    service = "site/app"
    cluster.orca("restart", "--fresh", service)
    files = Comparison(cluster, service)
    files.write()
    host = replica_of(cluster, service).host
    host.shut_down()
    wait_for(lambda: cluster.replicas(service), "another host runs the app")
    replica_of(cluster, service)
    cluster.power_on(host)
    files.check()


def test_stateless_replica_starts_first_in_a_drain_and_all_its_files_are_set_aside(cluster):
    service = deploy_stateless(cluster, "cached", f"mkdir -p /app; {SERVE}")
    host = replica_of(cluster, service).host
    run_in(cluster, service, "echo records >/app/000003.log; touch /app/install.lock; echo cart >/tmp/sess_1")

    cluster.orca("drain", host.name)
    cluster.orca("undrain", host.name)

    events = cluster.orca("events", "--json", service).json()["events"]
    times = {
        kind: max(event["at_ms"] for event in events if event["kind"] == kind)
        for kind in ("allocation.ready", "allocation.stopped")
    }
    assert times["allocation.ready"] < times["allocation.stopped"]
    (directory,) = wait_for(lambda: set_aside(cluster, "cached"), "the files are set aside")
    assert (directory / "app/000003.log").read_text() == "records\n"
    assert (directory / "app/install.lock").exists()
    assert (directory / "tmp/sess_1").read_text() == "cart\n"
    wait_for(lambda: "for 30 days" in cluster.orca("events", service).out, "an event says for how long")


def test_files_over_the_limit_stay_in_a_restart_and_a_drain_says_first_that_it_leaves_them(cluster):
    service = deploy_stateless(cluster, "large", FIRST_START + SERVE, deploy={"update_config": {"order": "stop-first"}})
    wait_for_first_start(cluster, service)
    before = replica_of(cluster, service)
    run_in(cluster, service, "busybox fallocate -l 1100M /tmp/export")

    cluster.orca("restart", service)
    assert replica_of(cluster, service).container["Id"] == before.container["Id"]

    def is_noticed():
        return any(replica["has_immovable_files"] for replica in cluster.service(service)["allocations"])

    wait_for(is_noticed, "it is noticed")
    assert "cannot move to another node" in cluster.orca("drain", before.host.name).err
    (directory,) = wait_for(lambda: set_aside(cluster, "large"), "the files are set aside")
    assert (directory / "app/key").exists()
    assert (directory / "tmp/export").exists()
