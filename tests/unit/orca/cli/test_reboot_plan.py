"""When `orca nodes reboot` may take a host down, and when it counts as back."""

from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from orca.cli.servers.reboot_plan import (
    check_keeps_quorum,
    check_rebootable,
    database_risk,
    describe_interruptions,
    lost_runtime,
    stopping_node,
)
from orca.cli.servers.remote.daemon import NodeState
from orca.errors import ConflictError, NotAvailableError
from orca.model.nodes.loss import NodeLoss
from orca.model.postgres import PostgresView
from orca.model.services.views import NodeView

MEMBER = NodeState(is_running=True, cluster="c-1", version="0.7.0", unit="orca.service")


def node(name, availability="active", **facts):
    facts |= {"id": name, "name": name, "version": "", "architecture": "", "cpu_milli": 1, "memory_bytes": 1}
    view = {"facts": facts, "is_leader": False, "allocations": 0, "availability": availability}
    return msgspec.convert(view, NodeView)


def status(*nodes, problem="", replicas=3, **third):
    """A database with its primary on a. `third` changes the standby on c."""
    standby = {"role": "standby", "is_synchronous": True, "lag_bytes": 0}
    roles = {"a": {"role": "primary"}, "b": standby, "c": standby | third}
    members = [{"slot": 0, "node": name, "node_name": name, **fields} for name, fields in roles.items()]
    view = {"primary": "a", "epoch": 1, "members": members, "accepts_writes": True, "can_fail_over": True}
    database = msgspec.convert(view | {"problem": problem}, PostgresView)
    return SimpleNamespace(nodes=nodes, services=[SimpleNamespace(id="shop/db", replicas=replicas, postgres=database)])


def loss(*impacts, keeps_quorum=True):
    fields = {"node": "a", "name": "a", "is_alive": True, "severity": "error", "summary": "", "has_room": True}
    impacts = [{"severity": "error", "message": "", **impact} for impact in impacts]
    return msgspec.convert(fields | {"keeps_quorum": keeps_quorum, "down_s": 0, "impacts": impacts}, NodeLoss)


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"is_running": False}, NotAvailableError),
        ({"cluster": "c-2"}, ConflictError),
        ({"version": "0.6.0"}, ConflictError),
        ({"unit": ""}, ConflictError),
    ],
)
def test_host_that_would_not_hand_over_or_return_is_refused(change, error):
    check_rebootable({"a": MEMBER, "b": replace(MEMBER, version="0.10.0")})
    with pytest.raises(error):
        check_rebootable({"a": MEMBER, "b": replace(MEMBER, **change)})


def test_host_that_the_quorum_needs_is_refused():
    check_keeps_quorum(loss())
    with pytest.raises(ConflictError):
        check_keeps_quorum(loss(keeps_quorum=False))


@pytest.mark.parametrize(
    "fault", [{"lag_bytes": None}, {"is_synchronous": False}, {"role": "unknown"}, {"problem": "cannot fail over"}]
)
def test_database_holds_back_only_its_own_hosts_until_every_standby_streams(fault):
    assert not database_risk(status(), ["b"])
    assert "shop/db" in database_risk(status(**fault), ["b"])
    assert not database_risk(status(**fault), ["d"])
    assert not database_risk(status(replicas=0, **fault), ["b"])


def test_standby_of_a_drained_node_is_not_awaited():
    assert not database_risk(status(node("c", "draining"), lag_bytes=None), ["c"])


def test_no_host_reboots_while_another_is_on_its_way_down():
    assert not stopping_node(status(node("a"), node("b", ingress={})))
    assert " b " in stopping_node(status(node("a"), node("b", ingress={"is_stopping": True})))


def test_host_is_not_back_without_its_engine():
    before, after = (node("a", runtimes=[{"kind": "docker", "is_available": is_up}]).facts for is_up in (True, False))
    assert "docker" in lost_runtime(before, after)
    assert not lost_runtime(after, after)


def test_plan_names_outages_but_no_loss_of_data():
    predicted = loss(
        {"topic": "service", "subject": "shop/db", "stays_down": True},
        {"topic": "service", "subject": "shop/search", "down_s": 9},
        {"topic": "service", "subject": "shop/web"},
        {"topic": "data", "subject": "volume shop/data", "loses_data": True},
    )
    assert describe_interruptions(predicted) == ["down until it is back: shop/db", "interrupted: shop/search"]
