"""Two servers and a witness: when an owner goes on alone, what it reports, and how a node changes its role."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.commands import CordonNode, DrainNode, RemoveNode
from consensus.state.commands.base import SCHEMA
from consensus.state.queries.witnesses import relies_on_witness
from node.app_data.backups.repository.runner import RepositoryRunner
from node.cluster.replication.blob_holders import ranked_holders
from node.core.ingress.public_address.eligibility import candidates
from node.services.deploy_warnings import protection_warnings
from node.workloads.images.retention import holders
from orca.cli.servers.reboot_plan import second_copy_risk
from orca.messages.times import format_time
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.failover.protection import GapKind, ProtectionLevel
from orca.model.failover.settings import FailoverSpec
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.ingress_facts import IngressFacts
from orca.model.spec.service import ServiceMode
from simulations.control_plane import facts_of
from simulations.postgres import cluster as simulated_cluster
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.postgres_site import Site

STRICT = FailoverSpec(is_strict=True)


def with_witness(*specs, servers="ab"):
    world = FailoverWorld.empty([make_node(name) for name in f"{servers}w"], SCHEMA)
    assert not world.set_witness("w")
    assert not world.put(*(specs or [app()])).error
    world.run()
    return world


def test_project_is_protected_and_nothing_goes_to_the_witness():
    world = with_witness(app(), replace(app("agent", volume=""), mode=ServiceMode.GLOBAL))
    alive = {node.id: replace(node, ingress=IngressFacts()) for node in world.nodes}

    assert world.view().protection.level is ProtectionLevel.PROTECTED
    assert world.view().witness_names == ("w",)
    for chosen in (
        world.group.members,
        [replica.node for replica in world.state.allocations.values()],
        candidates(world.state, alive),
        holders(world.state, alive, "shop"),
        ranked_holders(world.state, alive, "shop"),
    ):
        assert set(chosen) == {"n-a", "n-b"}


@pytest.mark.parametrize(("lost", "survivor"), ["ab", "ba"])
def test_survivor_goes_on_alone_and_says_since_when(lost, survivor):
    world = with_witness()
    lost_at_ms = world.at_ms

    world.lose(lost)
    world.run(12)

    view = world.view()
    assert view.can_confirm
    assert lost_at_ms < view.alone_since_ms <= world.at_ms
    assert f"since {format_time(view.alone_since_ms)} its writes are only on {survivor}" in view.concerns[0]
    assert view.protection.level is ProtectionLevel.UNPROTECTED


def test_witness_leaves_the_backups_to_a_server():
    world = with_witness()
    world.lose("a")
    common = {"proposer": world, "secrets": SimpleNamespace(sealers=tuple), "live_nodes": lambda: world.fleet().sites}

    assert RepositoryRunner.substitutes(SimpleNamespace(node="n-w", **common)) == ["n-b"]
    assert RepositoryRunner.substitutes(SimpleNamespace(node="n-b", **common)) == []


def test_stale_copy_waits_for_the_survivor():
    world = with_witness()
    stale, _, witness = world.nodes
    world.lose("a")
    world.run(12)

    world.lose("b")
    world.nodes = (stale, witness)
    del world.departed[stale.id]
    world.run(60)

    assert world.group.owner == "n-b"
    assert "--accept-loss" in world.view().problem


def test_reboots_and_upgrades_wait_until_the_second_copy_is_current():
    def risk():
        nodes = [SimpleNamespace(facts=node, availability=NodeAvailability.ACTIVE) for node in world.nodes]
        return second_copy_risk(SimpleNamespace(nodes=nodes, services=(), failover=(world.view(),)))

    world = with_witness()
    world.faults["b"] = {"has_data": False}
    world.run(12)
    assert "a standby is catching up" in risk()

    world.faults.clear()
    world.run()
    assert risk() == ""


def test_explicit_durability_stops_writes_and_is_partly_protected():
    world = with_witness(app(failover=STRICT))
    assert [gap.kind for gap in world.view().protection.gaps] == [GapKind.SPARE_NODE]

    world.lose("b")
    world.run(40)

    assert not world.view().can_confirm


def test_plan_says_what_an_unset_preference_means():
    state = with_witness().state
    assert "goes on with one copy" in " ".join(protection_warnings(state, [app()]))
    assert not list(protection_warnings(state, [app(failover=STRICT)]))


def test_witness_beside_three_servers_weakens_nothing():
    world = with_witness(servers="abc")
    world.order(CordonNode, node="n-c")

    world.lose("b")
    world.lose("c")
    world.run(40)

    assert not world.view().can_confirm


def test_writes_go_on_after_the_lost_server_is_removed():
    world = with_witness()
    world.lose("b")
    world.order(RemoveNode, node="n-b", is_forced=True)
    world.run(12)

    assert world.view().can_confirm


def test_writes_go_on_while_a_third_server_gets_its_first_copy():
    world = with_witness()
    world.lose("b")
    world.run(12)

    world.faults["w"] = {"has_data": False}
    assert not world.set_witness("w", is_witness=False)
    world.run(20)
    assert "n-w" in world.group.standbys
    assert world.view().can_confirm

    world.faults.clear()
    world.run()
    assert world.view().alone_since_ms is None
    world.lose("w")
    world.run(40)
    assert not world.view().can_confirm


@pytest.mark.parametrize("name", "ac")
def test_owner_or_standby_becomes_a_witness_only_after_a_drain(name):
    world = FailoverWorld.running()
    assert f"orca drain {name}" in world.set_witness(name)

    world.order(DrainNode, node=f"n-{name}")
    world.run()
    assert not relies_on_witness(world.state)
    assert not world.set_witness(name)
    world.run()

    assert f"n-{name}" not in world.group.members
    assert world.state.nodes[f"n-{name}"].availability is NodeAvailability.ACTIVE
    assert world.view().protection.level is ProtectionLevel.PROTECTED


def test_node_with_the_only_copy_of_a_stopped_service_does_not_become_a_witness():
    world = FailoverWorld.running(app(failover=None))
    world.put(app(failover=None, replicas=0))
    world.run()

    assert "--with-volumes" in world.set_witness("a")


def test_worker_with_data_is_told_to_drain_before_it_is_removed():
    world = FailoverWorld.running(app(failover=None))
    for node in ("n-a", "n-b"):
        world.state.nodes[node] = replace(world.state.nodes[node], role=NodeRole.WORKER)

    assert "--with-volumes" in world.set_witness("a")
    assert "member's token" in world.set_witness("b")


def test_one_server_is_told_what_to_use_instead():
    world = FailoverWorld.empty([make_node(name) for name in "aw"], SCHEMA)
    world.set_witness("w")

    assert "history: true" in world.put(app()).message


@pytest.mark.parametrize("is_strict", [False, True])
@pytest.mark.parametrize("lost", ["n1", "n2"])
def test_postgres_goes_on_alone_unless_it_asks_for_durability(lost, is_strict):
    site = Site(3, has_witness=True, is_strict=is_strict)
    assert (set(site.group.members), site.problem) == ({"n1", "n2"}, "")

    site.power_off(lost)

    assert site.accepts_writes(after_s=20) is not is_strict
    assert ("commits are only on" in site.problem) is not is_strict


def test_stale_postgres_waits_for_the_survivor():
    site = Site(3, has_witness=True)
    site.power_off("n1")
    assert site.accepts_writes()

    site.power_off("n2")
    site.hosts["n1"].has_power = True
    assert not site.accepts_writes(after_s=120)
    assert "--accept-loss" in site.problem

    site.hosts["n2"].has_power = True
    assert site.accepts_writes()
    assert (site.problem, site.group.alone_since_ms) == ("", None)


@pytest.mark.parametrize(("given_up", "primary"), [("n1", "n2"), ("n2", "n1"), ("neither", "n1")])
def test_postgres_ends_on_the_side_of_a_broken_link_that_is_not_given_up(monkeypatch, given_up, primary):
    site = Site(3, has_witness=True)
    site.broken_links = {frozenset(("n1", "n2"))}
    site.wait(12)

    def facts(node):
        return replace(facts_of(node), disk_problem="sick" if node == given_up else "")

    monkeypatch.setattr(simulated_cluster, "facts_of", facts)

    assert site.accepts_writes(after_s=30)
    assert site.group.primary == primary
