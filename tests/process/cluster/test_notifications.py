"""The leader sends one notification for each change, also across leader failures."""

import pytest

from tests.process.daemon import short_timers
from tests.process.node.alerts.notifications.receiver import Receiver, receiving
from tests.support.http_client import fetch
from tests.support.local_cluster import Cluster, running_cluster
from tests.support.service_files import module
from tests.support.waiting import until

pytestmark = pytest.mark.long
PATIENCE_S = 90.0
CHECKOUT_WAT = """(module
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\24\\00\\00\\00\\01\\00\\00\\00\\1c\\00\\00\\00\\1f\\00\\00\\00")
  (data (i32.const 28) "status: 200\\ncontent-type: a/b\\n\\n")
  (func (export "_start")
    (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
    (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 16)))))
"""
"""Takes the first digit of its status from the request body."""


def wait_notified(receiver: Receiver, title: str) -> None:
    until(lambda: title in receiver.titles, f"{title!r} among {receiver.titles}", PATIENCE_S)


def revive(cluster: Cluster, receiver: Receiver, name: str) -> None:
    """Restart the dead node, and wait until its alert's resolution is delivered and recorded."""
    cluster.restart_dead()
    wait_notified(receiver, f"resolved: node-failed:{name}")
    leader = cluster.wait_settled()

    def is_recorded() -> bool:
        (channel,) = leader.get("/v1/channels").json()["channels"]
        return "firing" not in channel and "waiting" not in channel

    # A leader that dies between sending and recording causes a repeat. That is documented, and not tested here.
    until(is_recorded, "no notification is pending", PATIENCE_S)


def check_errors_spread_over_all_nodes_raise_an_alert(cluster: Cluster) -> None:
    """No node sees enough requests, or enough errors in a row, to raise the alert alone."""
    first = cluster.wait_settled()
    first.file("shop.wat", CHECKOUT_WAT)
    first.cli("deploy", first.file("shop.toml", module("shop", path="shop.wat"))).good()

    def status(node, digit: bytes) -> int:
        return fetch(node.ingress, "POST", "/shop", body=digit, headers={"host": "localhost"}).status

    for node in cluster.nodes:
        until(lambda node=node: status(node, b"2") == 200, "the node has the route", PATIENCE_S)
    statuses = [status(node, digit) for node in cluster.nodes for digit in (b"5", b"2") * 4]
    assert statuses == [500, 200] * 12
    until(lambda: first.get("/v1/services/default/shop").json()["service"].get("degraded"), "it degrades", PATIENCE_S)

    def is_counted_everywhere():
        (alert,) = first.get("/v1/alerts?service=default/shop").json()["alerts"]
        # A node that did not report its requests would add a sentence.
        return alert.get("impact", {}).get("text", "").endswith("% of requests fail, only on /shop.")

    until(is_counted_everywhere, "all nodes are counted", PATIENCE_S)
    assert "% of requests fail" in first.cli("alerts", "show", "shop").good().out
    first.cli("rm", "shop", "--yes").good()
    until(lambda: "error-surge" not in first.cli("alerts").out, "the alert ends with its service", PATIENCE_S)


def test_each_change_is_notified_once_across_leader_changes() -> None:
    with receiving() as receiver, running_cluster(3, program=short_timers.PROGRAM) as cluster:
        check_errors_spread_over_all_nodes_raise_an_alert(cluster)
        leader = cluster.wait_settled()
        follower = next(one for one in cluster.nodes if one is not leader)
        follower.cli("alerts", "notify", "add", "ops", receiver.address).good()
        follower.cli("alerts", "notify", "test", "ops").good()
        assert [one["title"] for one in receiver.came] == [f"[orca cluster of {cluster.nodes[0].name}] test"]
        follower.kill()
        wait_notified(receiver, f"error: node-failed:{follower.name}")
        revive(cluster, receiver, follower.name)
        # The next leader knows what was sent only from the log.
        leader = cluster.wait_settled()
        leader.kill()
        other = cluster.wait_leader(other_than=leader)
        wait_notified(receiver, f"error: node-failed:{leader.name}")
        show = ("alerts", "show", f"node-failed:{leader.name}")
        until(lambda: "notified: ops" in other.cli(*show).out, "the alert lists the notified channel", PATIENCE_S)
        channel = other.get("/v1/channels").json()["channels"][0]
        assert channel["firing"] == 1, (receiver.titles, other.cli("alerts").out)
        revive(cluster, receiver, leader.name)
        reported = [str(one["notice"]) for one in receiver.came]
        assert len(set(reported)) == len(reported), f"a notification was sent twice: {reported}"
        assert sorted(receiver.titles) == sorted(
            ["test"]
            + [f"error: node-failed:{one.name}" for one in (follower, leader)]
            + [f"resolved: node-failed:{one.name}" for one in (follower, leader)]
        )
        shown = other.cli("--json", "alerts", "notify").good()
        assert "t0ps3cret" not in shown.out
        assert "t0ps3cret" not in "".join((one.directory / "log").read_text() for one in cluster.nodes)
        other.cli("alerts", "notify", "rm", "ops").good()
        assert other.get("/v1/secrets").json()["secrets"] == []


def test_failed_notification_is_retried_and_silenced_alert_is_not_sent() -> None:
    with receiving() as receiver, running_cluster(3, program=short_timers.PROGRAM) as cluster:
        leader = cluster.wait_settled()
        first, second = (one for one in cluster.nodes if one is not leader)
        leader.cli("alerts", "notify", "add", "ops", receiver.address).good()
        silence = ("--on", second.name, "--for", "1h", "--reason", "moving it")
        leader.cli("alerts", "silence", *silence).good()
        receiver.status = 503
        first.kill()
        until(lambda: receiver.refused, "a notification is rejected", PATIENCE_S)
        until(lambda: "notify.failed" in leader.cli("--json", "events").out, "the failure is an event", PATIENCE_S)
        receiver.status = 200
        wait_notified(receiver, f"error: node-failed:{first.name}")
        revive(cluster, receiver, first.name)
        second.kill()
        failed = f"node-failed:{second.name}"
        until(lambda: failed in leader.cli("alerts").out, "the alert fires", PATIENCE_S)
        cluster.restart_dead()
        until(lambda: failed not in leader.cli("alerts").out, "the alert is resolved", PATIENCE_S)
        assert failed not in " ".join(receiver.titles)


def test_last_of_three_nodes_notifies_of_quorum_loss() -> None:
    with receiving() as receiver, running_cluster(3, program=short_timers.PROGRAM) as cluster:
        leader = cluster.wait_settled()
        survivor, other = (one for one in cluster.nodes if one is not leader)
        survivor.cli("alerts", "notify", "add", "ops", receiver.address).good()
        cluster.wait_settled()
        leader.kill()
        other.kill()
        wait_notified(receiver, "error: quorum-at-risk:cluster")
        assert receiver.titles == ["error: quorum-at-risk:cluster"]
        assert f"the voters {' and '.join(sorted((leader.name, other.name)))} are" in receiver.came[0]["message"]
