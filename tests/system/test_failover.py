"""Three computers with Docker engines of their own and a constant load of requests through their proxies: what a person
does to a cluster, and what happens to one, while its users are there. The tests follow each other on one cluster.
"""

import contextlib
import itertools
import signal
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.support import tour
from tests.support.commands import Finished
from tests.support.images import docker
from tests.support.load import constant_load
from tests.support.screen import screen
from tests.support.service_files import worker
from tests.support.waiting import until
from tests.system.computers import SETTLE_S, alive, join_all, state_of
from tests.system.machines import Machine, machines, need_engines
from tests.system.web_service import (
    COPIES,
    MOVED_S,
    ROUNDS,
    ROUTED_AROUND_S,
    Bed,
    containers,
    deploy,
    heard_of,
    is_well,
    leader,
    make_whole,
    urls,
)

pytestmark = pytest.mark.docker
WHOLE_TOUR_ROUND = 2
"""The first that runs by night only."""
ROLLOUTS = ("deploy orca/", "scale", "restart", "rollback", "stop")
"""Steps of the tour that take long. By day `test_three_computers.py` has them, with modules."""


@pytest.fixture(scope="module", params=ROUNDS, ids="round{}".format)
def round_number(request: pytest.FixtureRequest) -> int:
    return int(request.param)


@pytest.fixture(scope="module")
def cluster(round_number: int) -> Iterator[Bed]:
    need_engines()
    with machines(3) as (found, client):
        join_all(found)
        deploy(found[0], "one")
        yield found, client


@pytest.fixture
def bed(cluster: Bed) -> Bed:
    make_whole(cluster[0])
    return cluster


def test_update_under_load_fails_no_request_on_any_node(bed: Bed) -> None:
    found, client = bed
    with constant_load(client.command(), urls(*found)) as load:
        deploy(found[1], "two")
    assert load.failures() == []
    assert len(load.asked) > 20
    for one in found:
        assert one.request("/web/") == "two\n"


def test_hung_engine_is_reported_and_fails_no_request(bed: Bed) -> None:
    found, client = bed
    hung = found[2]
    with constant_load(client.command(), urls(*found)) as load:
        hung.freeze_engine()
        try:
            until(lambda: refusal(found[0], hung.name), "its node says that the engine does not answer", SETTLE_S)
        finally:
            hung.thaw_engine()
        until(lambda: not refusal(found[0], hung.name), "the engine is there again", SETTLE_S)
    assert load.failures() == []
    assert sum(containers(one) for one in found) == COPIES


def test_services_reach_each_other_by_name_across_hosts(bed: Bed) -> None:
    found, _ = bed
    serve = "mkdir -p /tmp/w && echo $ORCA_ALLOCATION > /tmp/w/index.html && exec httpd -f -p 9000 -h /tmp/w"
    path = found[0].directory / "callers.toml"
    path.write_text(
        worker("store", serve, more=at("n1") + 'aliases = ["cache.v1"]')
        + worker("near", "exec sleep 1000", more=at("n1"))
        + worker("far", "exec sleep 1000", more=at("n2"))
        + worker("stranger", "exec sleep 1000", more=at("n2") + 'project = "other"')
    )
    found[0].orca("deploy", str(path)).good()
    copy = found[0].json("ps", "store")["allocations"][0]["id"]

    def call(caller: str, url: str) -> Finished:
        return found[2].orca("exec", caller, "--", "wget", "-qO-", url)

    for caller in ("near", "far"):
        for name in ("store", "cache.v1"):
            assert call(caller, f"http://{name}:9000/").out == f"{copy}\n", f"{caller} calls {name}"
        assert call(caller, "http://store:9001/").code != 0, "nobody listens there"
    address = found[2].orca("exec", "far", "--", "nslookup", "store").out.split()[-1]
    assert found[2].orca("exec", "near", "--", "nslookup", "store").out.split()[-1] == address, "also on its own host"
    assert call("other/stranger", f"http://{address}:9000/").code != 0, "another project's"
    found[0].orca("rm", "--yes", "store", "near", "far", "other/stranger").good()


def at(node: str) -> str:
    """More lines of a service that runs on that node."""
    return f'placement = {{ constraints = ["name == {node}"] }}\n'


def test_exec_reaches_any_replica_from_any_host(bed: Bed) -> None:
    found, _ = bed
    copies = {copy["slot"] + 1: copy for copy in heard_of(found[0])}
    assert len({copy["node"] for copy in copies.values()}) == 3
    for one in found:
        for number, copy in copies.items():
            words = ("exec", "-i", f"web.{number}", "--", "sh", "-c", "cat; echo $ORCA_ALLOCATION; exit 7")
            done = one.orca(*words, stdin=b"from afar\n")
            assert (done.code, done.out) == (7, f"from afar\n{copy['id']}\n"), f"{one.name}: {done}"
        assert one.orca("logs", "web").code == 0
        assert [copy["problem"] for copy in one.json("stats", "web")["stats"]] == [""] * COPIES
    gone, asking = found[2], found[0]
    number = next(number for number, copy in copies.items() if copy["node_name"] == gone.name)
    gone.kill()
    try:
        refused = asking.orca("exec", f"web.{number}", "--", "true")
    finally:
        gone.spawn("up")
    assert refused.code != 0
    assert f"{gone.name} ({copies[number]['node']}) is unreachable" in refused.err
    assert "last seen" in refused.err


def refusal(one: Machine, name: str) -> str:
    """Why Docker is not available on the node called `name`, as `one` says; empty when it is."""
    reply = one.json("status")
    nodes = [node["facts"] for node in reply["nodes"] if node["facts"]["name"] == name] if reply else []
    kinds = {kind["kind"]: kind for facts in nodes for kind in facts["runtimes"]}
    return "" if not kinds or kinds["docker"]["is_available"] else str(kinds["docker"]["reason"])


def test_containers_of_a_killed_node_keep_serving(bed: Bed) -> None:
    found, client = bed
    one = found[1]
    others = [found[0], found[2]]
    # Replicas are replaced after 3 s of absence by default, and a busy host takes longer than that to start a daemon.
    patient = 'disconnect = { replace_after = "5m" }\nplacement = { spread = "zone" }'
    path = one.directory / "patient.toml"
    path.write_text(worker("patient", "exec sleep 1000", replicas=COPIES, more=patient))
    one.orca("deploy", str(path)).good()
    listing = ("ps", "-q", "--filter", "label=orca.service=default/patient")
    before = docker(*listing, host=one.engine)
    assert before
    with constant_load(client.command(), urls(*others)) as load:
        one.kill()
        killed = time.monotonic()
        one.spawn("up")
        until(lambda: one.json("status"), "it is back", SETTLE_S)
        until(lambda: is_well(found[0]), "all copies are ready", SETTLE_S)
    assert load.failures(after=killed + ROUTED_AROUND_S) == []
    until(lambda: is_well(one, name="patient"), "its replicas are ready again", SETTLE_S)
    assert docker(*listing, host=one.engine) == before, "the very same containers, adopted"
    one.orca("rm", "--yes", "patient").good()


def test_leader_power_loss_barely_affects_clients(bed: Bed) -> None:
    found, client = bed
    lost = leader(found)
    left = [one for one in found if one is not lost]
    with constant_load(client.command(), urls(*left)) as load:
        lost.cut_power()
        cut = time.monotonic()
        until(lambda: is_well(left[0], without=lost.name), "all copies run on the others", MOVED_S)
        until(lambda: state_of(left[1], lost.name) == "failed", "it is told as failed", SETTLE_S)
        deploy(left[1], "three")  # a new leader takes decisions
    assert load.failures(after=cut + ROUTED_AROUND_S) == []
    lost.boot()
    lost.wait_engine()
    lost.spawn("up")
    names = sorted(one.name for one in found)
    for one in found:
        until(lambda one=one: alive(one) == names, f"{one.name} lists all", SETTLE_S)  # type: ignore[misc] # bound now
    until(lambda: is_well(found[0]), "as many copies as before", SETTLE_S)
    until(lambda: sum(containers(one) for one in found) == COPIES, "no container too many", SETTLE_S)
    assert lost.request("/web/") == "three\n"


def test_cluster_recovers_after_every_host_loses_power(bed: Bed) -> None:
    found, client = bed
    deploy(found[0], "four")
    for one in found:
        one.cut_power()
    for one in found:
        one.boot()
    for one in found:
        one.wait_engine()
        one.spawn("up")
    until(lambda: is_well(found[2]), "all copies are ready", SETTLE_S)
    with constant_load(client.command(), urls(*found)) as load:
        until(lambda: sum(containers(one) for one in found) == COPIES, "no container too many", SETTLE_S)
    assert load.failures() == []
    for one in found:
        assert one.request("/web/") == "four\n"


def test_deploy_succeeds_while_the_leader_is_paused(bed: Bed) -> None:
    found, client = bed
    paused = leader(found)
    left = [one for one in found if one is not paused]
    with constant_load(client.command(), urls(*left)) as load:
        paused.send(signal.SIGSTOP)
        began = time.monotonic()
        try:
            until(lambda: state_of(left[0], paused.name) == "failed", "it is told as failed", SETTLE_S)
            deploy(left[0], "five")
        finally:
            paused.send(signal.SIGCONT)
        until(lambda: all(is_well(one) for one in found), "all agree again", SETTLE_S)
        until(lambda: sum(containers(one) for one in found) == COPIES, "no container too many", SETTLE_S)
    assert load.failures(after=began + ROUTED_AROUND_S) == []
    for one in found:
        assert one.request("/web/") == "five\n"


def test_tour_works_from_any_host(bed: Bed, round_number: int, tmp_path: Path) -> None:
    """By day the computers take turns. By night each takes all of it, and again when the leader's is dead."""
    found, _ = bed
    tour.lay_out(tmp_path, "site")
    for one in found:
        docker("build", "-q", "-t", tour.IMAGE, "-", stdin=tour.DOCKERFILE.encode(), host=one.engine)
    if round_number != WHOLE_TOUR_ROUND:
        take_turns(found, [step for step in tour.commands() if not step.startswith(ROLLOUTS)], tmp_path, "3 of 3")
        return
    for one in found:
        take_turns([one], tour.commands(), tmp_path, "3 of 3")
    lost = leader(found)
    lost.cut_power()
    for one in found:
        if one is not lost:
            take_turns([one], tour.commands(), tmp_path, "2 of 3")
    make_whole(found)


def take_turns(found: Sequence[Machine], steps: Sequence[str], directory: Path, living: str) -> None:
    """Give `steps` at a prompt, each on the next of the computers."""
    with contextlib.ExitStack() as stack:
        screens = [
            stack.enter_context(
                screen("shell", environ=one.environ(), rows=80, columns=160, cwd=directory, within=one.host.command())
            )
            for one in found
        ]
        for shown in screens:
            shown.wait_for(f"{living} alive", SETTLE_S)
        for step, shown in zip(steps, itertools.cycle(screens)):
            tour.take(shown, step, name="site", alive=living)
