"""Reading the requests of a cluster in which one node does not report them."""

from types import SimpleNamespace

from node.alerts.diagnosis.impact.assessment import with_impact
from node.alerts.diagnosis.impact.traffic_reader import TrafficReader
from orca.errors import NotAvailableError
from tests.unit.node.alerts.diagnosis.impact.test_assessment import NOW_MS, WEB, alert, served


async def test_impact_admits_a_missing_node_and_shows_no_secret():
    def connect(node, purpose):
        raise NotAvailableError("the node is starting")

    report = served([[("/hooks/swordfish", 500, 0.01)]])
    reader = TrafficReader(SimpleNamespace(node="n1", connect=connect), lambda _: report, lambda _: ["swordfish"])
    traffic = await reader.read([WEB], ["n1", "n2"], NOW_MS)
    assert with_impact(alert(), traffic, {}).impact.text == (
        "All requests fail, on /hooks/[redacted]. The requests through 1 node could not be counted."
    )
