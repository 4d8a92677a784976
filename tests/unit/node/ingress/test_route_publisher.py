"""A flood of statuses is routed in batches, and none is left out."""

import itertools
from types import SimpleNamespace

import trio

from node.core.state.observed_state_watch import WatchedObservedTable
from node.ingress import route_publisher
from tests.unit.node.ingress.test_incremental_route_builder import OWN, Node, spec


async def test_flood_of_statuses_builds_few_tables_and_the_last_has_them_all(nursery, autojump_clock, monkeypatch):
    monkeypatch.setattr(route_publisher, "time", SimpleNamespace(thread_time=itertools.count(step=0.02).__next__))
    node, observed, tables = Node(), WatchedObservedTable(), []
    node.world.put(*(spec(f"s{number}") for number in range(20)))
    node.world.think_all()
    node.make_ready()
    for facts in node.world.nodes:
        observed.put_node(facts)
    proxy = SimpleNamespace(set_table=tables.append)
    publisher = route_publisher.RoutePublisher(OWN, node.world, observed, proxy, frozenset)
    nursery.start_soon(publisher.follow)
    await trio.sleep(1)

    for status in node.world.statuses.values():
        observed.put_status(status)
        publisher.publish_statuses()
    await trio.sleep(1)

    assert [len(table.targets()) for table in tables] == [0, 1, 2, 3, 40]

    tables.clear()
    for allocation in node.world.statuses:
        observed.drop_status(allocation)
        publisher.peers_changed()
    await trio.sleep(1)

    assert [table.targets() for table in tables] == [()]
