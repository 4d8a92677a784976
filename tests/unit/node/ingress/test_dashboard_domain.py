"""No project receives the requests for the dashboard's domain, which carry people's tokens."""

import pytest
from msgspec.structs import replace

from consensus.state.queries.ingress.traffic_claims import dashboard_rival
from node.core.state.observed_state import ObservedTable
from node.ingress.incremental_route_builder import RouteCache
from orca.model.ingress.domains import DASHBOARD_SERVICE
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.service import PortSpec, RouteSpec
from tests.support.consensus.desired_state import Cluster, make_spec

DOMAIN = "orca.example.com"


def routing(domain, passes_tls):
    routes = (RouteSpec(domain=domain), RouteSpec(domain=domain, path="/v1"))
    return make_spec(routes=routes, ports=(PortSpec(port=80),), ingress=IngressSpec(passes_tls=passes_tls))


@pytest.mark.parametrize("api_port", [None, 4000], ids=["starting", "listening"])
@pytest.mark.parametrize("passes_tls", [False, True])
@pytest.mark.parametrize("domain", [DOMAIN, "*.example.com", None])
def test_dashboard_wins_against_any_stored_route(domain, passes_tls, api_port):
    cluster = Cluster()
    cluster.put(routing(domain, passes_tls))
    cluster.state.settings = replace(cluster.state.settings, dashboard_domain=DOMAIN)
    cache = RouteCache("n-a")
    cache.api_port = api_port

    table = cache.changed(cluster.state, ObservedTable())

    assert table.match("Orca.example.com.:443", "/v1/session").service == DASHBOARD_SERVICE
    assert table.relays.find(DOMAIN) is None


@pytest.mark.parametrize(
    ("domain", "passes_tls", "is_rival"),
    [
        ("ORCA.example.com.", False, True),
        ("*.example.com", True, True),
        ("*.example.com", False, False),
        (f"*.{DOMAIN}", True, False),
        (None, False, False),
    ],
)
def test_only_routes_that_could_see_its_requests_are_refused(domain, passes_tls, is_rival):
    assert bool(dashboard_rival([routing(domain, passes_tls)], DOMAIN)) == is_rival
