"""A node whose disk is full or fails steps down and reports it, the others continue, and it recovers afterwards."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from orca.model.alerts.views import AlertRule
from tests.process.cluster.clients import Clients
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, has_values
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

SEED = int(os.environ.get("ORCA_DISK_SEED", str(time.time_ns() % 1_000_000)))
SIZE_MIB = 24
PADDING = 50_000
"""Large enough that a write makes the store grow."""


@contextlib.contextmanager
def small_disks(cluster: Cluster) -> Iterator[None]:
    """Give each node its own small file system."""
    if os.geteuid() != 0:
        pytest.skip("a small file system needs root")
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            path = str(node.directory)
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB}m", "orca-test", path], check=True)
            stack.callback(subprocess.run, ["umount", "-l", path], check=True)
        stack.callback(cluster.kill_all)
        yield


def fill(node: Peer) -> Path:
    """Use up all free space on the node's disk."""
    ballast = node.directory / "ballast"
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(4096))
    return ballast


def fill_disk(node: Peer) -> Callable[[], None]:
    """Fill the disk, and return a function that frees it."""
    return fill(node).unlink


def break_disk(node: Peer) -> Callable[[], None]:
    """Make the disk fail, and return a function that repairs it."""
    (node.directory / "eio").touch()
    return (node.directory / "eio").unlink


def refusal(node: Peer) -> str:
    """Return the node's reason for rejecting new work, or an empty string."""
    return str(node.get("/v1/node").json()["facts"]["refusal"])


def has_alert(asked: Peer, about: Peer) -> bool:
    """Return whether `asked` reports that the store of `about` rejects writes.

    If the node samples its free space first, the alert about the disk stands for the one about the store.
    """
    alerts = asked.get("/v1/alerts").json()["alerts"]
    alerts = [alert for alert in alerts if alert["state"] == "firing"]
    return any(f"{AlertRule.STORE_FULL.value}:{about.id}" in {one["id"], *one.get("stands_for", ())} for one in alerts)


def test_leader_with_full_or_failed_disk_steps_down_and_recovers_without_data_loss() -> None:
    """Clients write and read throughout, and their history is linearizable."""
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
            values: list[str] = []
            try:
                for fault in (fill_disk, break_disk):
                    check_disk_fault(cluster, fault, values)
            finally:
                clients.stop()
            cluster.wait_settled()
            cluster.wait_values("kept", values)
            print(f"seed {SEED}: {clients.check()}", flush=True)  # noqa: T201
            assert clients.acknowledged() > 0


def check_disk_fault(cluster: Cluster, fault: Callable[[Peer], Callable[[], None]], values: list[str]) -> None:
    """Break the leader's disk until another node leads and an alert fires, then repair it."""
    leader = cluster.wait_leader()
    recoveries = leader.log.count("disk recovered")
    repair = fault(leader)
    others = [node for node in cluster.nodes if node is not leader]
    for number in range(5):
        values.append(f"{fault.__name__}{number}")
        cluster.write("kept", values[-1], through=others[number % 2], padding=PADDING)
    assert cluster.wait_leader(other_than=leader) in others
    until(lambda: "store rejects writes" in refusal(leader), "the node reports its problem", SETTLE_S)
    assert leader.is_running, f"the disk fault ended the process:\n{leader.log[-2000:]}"
    until(lambda: has_alert(others[0], leader), "the alert fires", SETTLE_S)
    for node in cluster.nodes:
        assert {node.through_proxy("/hello").text for _ in range(6)} == {"module\n"}, f"{node.name} keeps serving"
    values.append(f"{fault.__name__}-forwarded")
    cluster.write("kept", values[-1], through=leader)
    until(has_values(leader, "kept", list(values)), f"{leader.name} follows without its disk", SETTLE_S)
    until(lambda: others[0].get("/v1/quorum").json()["voters_alive"] == 2, "it is not counted as a voter", SETTLE_S)
    assert leader.log.count("disk recovered") == recoveries
    repair()
    until(lambda: not refusal(leader), "the node accepts work again", SETTLE_S)
    until(lambda: not has_alert(others[0], leader), "the alert resolves", SETTLE_S)
