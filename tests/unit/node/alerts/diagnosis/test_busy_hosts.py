"""A host is busy if its CPU was saturated for the whole last minute."""

import math

import trio

from node.alerts.diagnosis.busy_hosts import BusyHosts
from orca.model.monitoring.timeseries import SeriesPoint, SeriesReply, SeriesView
from tests.support.orca.commands.views import NODE, OBSERVATION, allocation_view, service

WEB = service("web", allocation_view("web"))


def series(node, name, shares):
    points = tuple(SeriesPoint(at_s, share, 1.0) for at_s, share in enumerate(shares))
    return SeriesView(figure="node_cpu_share", node=node, node_name=name, points=points)


async def test_only_lasting_load_on_a_host_of_the_service_counts(autojump_clock):
    shares = [[0.95, 1.0, 0.92], [0.2, 0.3, 1.0], [1.0], None]

    async def read(query):
        if (own := shares.pop(0)) is None:
            await trio.sleep_forever()
        return SeriesReply(observation=OBSERVATION, step_s=10, series=(series(NODE, "n1", own), series("x", "n2", [1])))

    hosts, found = BusyHosts(read, 10), []
    for pause_s in (0, 1, 10, 10):
        await trio.sleep(pause_s)
        await hosts.refresh(math.inf)
        found.append(hosts.of(WEB))
    assert found == [("n1",), ("n1",), (), ("n1",)]
    await trio.sleep(10)
    await hosts.refresh(trio.current_time() + 3)
    assert hosts.of(WEB) == ()
