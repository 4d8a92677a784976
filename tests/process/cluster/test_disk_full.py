"""The disk of a node is full or fails: it steps back and says so, the others go on, and it comes back afterwards."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from orca.model.alert import AlertRule
from tests.process.cluster.clients import Clients
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, same_words, show_logs
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

SEED = int(os.environ.get("ORCA_DISK_SEED", str(time.time_ns() % 1_000_000)))
SIZE_MIB = 24
PADDING = 50_000
"""So large that a write needs room that the store has not taken yet."""


@contextlib.contextmanager
def small_disks(cluster: Cluster) -> Iterator[None]:
    """The directory of each node is a file system of its own."""
    if os.geteuid() != 0:
        if os.environ.get("CI") == "true":
            pytest.fail("a small file system needs root, and CI has to have it")
        pytest.skip("a small file system needs root")
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            path = str(node.directory)
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB}m", "orca-test", path], check=True)
            stack.callback(subprocess.run, ["umount", "-l", path], check=True)
        stack.callback(cluster.kill_all)
        yield


def fill(node: Peer) -> Path:
    """Take all the room that its disk has."""
    ballast = node.directory / "ballast"
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(4096))
    return ballast


def use_up(node: Peer) -> Callable[[], None]:
    """Its disk is full until what is returned is called."""
    return fill(node).unlink


def break_disk(node: Peer) -> Callable[[], None]:
    """Its disk gives errors until what is returned is called."""
    (node.directory / "eio").touch()
    return (node.directory / "eio").unlink


def refusal(node: Peer) -> str:
    """Why it takes no new work, as it says itself; empty when it takes some."""
    return str(node.get("/v1/node").json()["facts"]["refusal"])


def has_alert(asked: Peer, about: Peer) -> bool:
    """Whether `asked` says that the store of `about` takes no writes."""
    alerts = asked.get("/v1/alerts").json()["alerts"]
    return any(one["rule"] == AlertRule.STORE_FULL.value and one["node"] == about.id for one in alerts)


def test_leader_with_full_or_failed_disk_steps_down_and_recovers_without_data_loss() -> None:
    """Clients write and read all the time; what they were told is linearizable."""
    with tempfile.TemporaryDirectory(prefix="orca-cluster-") as made:
        cluster = Cluster(Path(made), 3, "[cluster]\nvoters = 3\nvoter_replace_after_s = 600\n")
        with small_disks(cluster):
            for node in cluster.nodes:
                node.program = ("tests.process.cluster.failing_disk", str(node.directory / "eio"))
            cluster.start()
            cluster.wait_settled()
            first = cluster.nodes[0]
            first.file("hello.wat", HELLO_WAT)
            first.cli("deploy", first.file("hello.toml", module(replicas=3))).good()
            clients = Clients(cluster, SEED)
            clients.start()
            words: list[str] = []
            try:
                for harm in (use_up, break_disk):
                    bear(cluster, harm, words)
            except BaseException:
                show_logs(cluster.nodes)
                raise
            finally:
                clients.stop()
            cluster.wait_settled()
            cluster.wait_words("kept", words)
            print(f"seed {SEED}: {clients.check()}", flush=True)  # noqa: T201
            assert clients.acknowledged() > 0


def bear(cluster: Cluster, harm: Callable[[Peer], Callable[[], None]], words: list[str]) -> None:
    """The disk of whoever leads is harmed until all others know of it, and another leads."""
    leader = cluster.wait_leader()
    mend = harm(leader)
    others = [node for node in cluster.nodes if node is not leader]
    for number in range(5):
        words.append(f"{harm.__name__}{number}")
        cluster.write("kept", words[-1], through=others[number % 2], padding=PADDING)
    assert cluster.wait_leader(other_than=leader) in others
    until(lambda: "store rejects writes" in refusal(leader), "the node says what is wrong with it", SETTLE_S)
    assert leader.is_running, f"its disk ended the process:\n{leader.log[-2000:]}"
    until(lambda: has_alert(others[0], leader), "an alert tells of it while it lasts", SETTLE_S)
    for node in cluster.nodes:
        assert {node.through_proxy("/hello").text for _ in range(6)} == {"module\n"}, f"{node.name} serves on"
    mend()
    until(same_words(leader, "kept", list(words)), f"{leader.name} has all", SETTLE_S)
    until(lambda: not refusal(leader), "it takes work again", SETTLE_S)
