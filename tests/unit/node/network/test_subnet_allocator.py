"""Subnets for Docker networks, claimed from the real state machine."""

from ipaddress import IPv4Network
from types import SimpleNamespace

import pytest

from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import AdmitNode, RemoveNode
from consensus.state.commands.base import SCHEMA
from node.core.clock.real_clock import SystemClock, SystemIds
from node.core.state.proposer import Proposer
from node.network import subnet_allocator
from node.network.subnet_allocator import SubnetAllocator


@pytest.fixture
def routes(monkeypatch):
    found = []

    async def host_routes():
        return list(found)

    monkeypatch.setattr(subnet_allocator, "host_routes", host_routes)
    return found


async def allocators(whole, count=2, silent=()):
    state, indexes = ClusterState(schema=SCHEMA), iter(range(1, 10_000))

    async def propose(command):
        return apply(state, next(indexes), command)

    async def drop_stale_routes():
        return list(silent)

    for number in range(count):
        await propose(AdmitNode(node=f"n-{number}", name=f"n{number}", schema=SCHEMA, at_ms=1))
    proposer = Proposer(SimpleNamespace(state=state, propose=propose), SystemClock(), SystemIds())
    return [SubnetAllocator(node, IPv4Network(whole), proposer, drop_stale_routes) for node in state.nodes]


@pytest.mark.medium
async def test_250_projects_fit_on_each_node_outside_the_routes_of_the_host(routes):
    routes.append(IPv4Network("10.48.0.0/13"))
    taken = []
    for allocator in await allocators("10.48.0.0/12"):
        own = []
        for project in range(250):
            own.append(await allocator.subnet_for(f"orca-p{project}-default", own))
        taken += own
    assert len(set(taken)) == 500
    assert all(IPv4Network(one).subnet_of(IPv4Network("10.56.0.0/13")) for one in taken)


async def test_exhausted_range_leaves_the_choice_to_docker_and_names_the_setting(routes):
    first, second = await allocators("10.48.0.0/20")
    assert await first.ensure_subnet()
    assert await second.subnet_for("orca-shop-default", []) is None
    assert "network.range" in second.problem


async def test_subnet_of_a_removed_node_is_claimed_last_and_only_once_no_node_routes_it(routes):
    silent = ["n9"]
    removed, second, third = await allocators("10.48.0.0/19", count=3, silent=silent)
    proposer = removed._proposer
    assert await removed.ensure_subnet()
    retired = proposer.state.nodes["n-0"].subnets
    await proposer.commit(RemoveNode(node="n-0", at_ms=2, request_id="rm", actor="ann"))
    assert await second.ensure_subnet()
    assert not await third.ensure_subnet()
    assert "n9 may still route" in third.problem
    silent.clear()
    assert await third.ensure_subnet()
    assert (proposer.state.nodes["n-2"].subnets, proposer.state.retired_subnets) == (retired, {})


async def test_new_cluster_avoids_a_route_that_covers_the_default_range_and_later_nodes_follow(routes):
    routes.append(IPv4Network("10.0.0.0/8"))
    first, second = await allocators("10.48.0.0/12")
    subnets = [await first.subnet_for("orca-shop-default", [])]
    routes.clear()
    subnets.append(await second.subnet_for("orca-shop-default", []))
    assert all(IPv4Network(one).subnet_of(IPv4Network("172.24.0.0/14")) for one in subnets)


@pytest.mark.parametrize("whole", ["10.48.0.0/12", "10.200.0.0/16"])
async def test_node_whose_route_covers_the_range_of_its_cluster_reports_the_fix_until_the_route_goes(routes, whole):
    first, second = await allocators(whole)
    reported = []
    second.shortage_changed.subscribe(reported.append)
    assert await first.ensure_subnet()
    routes.append(IPv4Network("10.0.0.0/8"))
    assert not await second.ensure_subnet()
    (shortage,) = reported
    assert all(part in shortage for part in ("10.0.0.0/8", "network.range", whole, "172.24.0.0/14"))
    routes.clear()
    assert await second.ensure_subnet()
    assert reported == [shortage, ""]
