"""Zones in the state: who may publish a domain, and what the loss of a node would do to it."""

from types import SimpleNamespace

import pytest

from consensus.state.commands import PutDataKey, ShareDomain
from consensus.state.commands.public_address import AdoptDomain, PutFloatingIp, PutZone, RemoveZone, ReportZone
from consensus.state.queries.ingress.managed_domains import challenge_zone, routed_domains
from consensus.state.records.public_address import DomainStatus
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.core.ingress.public_address.forecast import AddressKind, forecast_address
from node.core.ingress.public_address.views import address_failures
from orca.model.ingress.public_address import DnsProvider
from orca.model.nodes.ingress_facts import IngressFacts
from orca.model.spec.service import RouteSpec
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import admit, done, refused

ZONE = {"zone": "z.test", "provider": DnsProvider.RFC2136, "ttl_s": 10, "key_version": 1, "ciphertext": bytes(40)}
OWNED = {"www.z.test": DomainStatus(addresses=("192.0.2.1", "192.0.2.2"), is_owned=True)}


def routing(*domains):
    return make_spec(routes=tuple(RouteSpec(domain=one) for one in domains))


def report(cluster, **fields):
    version = cluster.state.dns_zones["z.test"].version
    assert not cluster.apply(ReportZone(**{"zone": "z.test", "version": version, "at_ms": 1, **fields})).error


def approved(cluster):
    return {
        name
        for name, is_approved in routed_domains(cluster.state, cluster.state.dns_zones["z.test"]).items()
        if is_approved
    }


@pytest.fixture
def cluster():
    made = Cluster()
    for node in ("n-1", "n-2"):
        admit(made, node)
    done(made, PutDataKey, version=1, wrapped={"n-1": b"w"})
    done(made, PutZone, **ZONE)
    made.put(routing("WWW.z.test", "notz.test"))
    return made


def test_limited_token_gets_no_record_or_challenge_until_an_admin_agrees(cluster):
    assert not cluster.put(routing("www.z.test", "login.z.test", "a.apps.z.test"), actor="token:ci").error
    cluster.restart("default/web")
    assert approved(cluster) == {"www.z.test"}
    assert challenge_zone(cluster.state, "www.z.test")
    assert not challenge_zone(cluster.state, "login.z.test")
    done(cluster, ShareDomain, pattern="*.apps.z.test", projects=("default",))
    done(cluster, AdoptDomain, pattern="login.z.test")
    report(cluster, version=1)
    assert approved(cluster) == {"www.z.test", "login.z.test", "a.apps.z.test"}
    assert not challenge_zone(cluster.state, "a.apps.z.test"), "its records may be someone else's"
    report(cluster, domains={"login.z.test": DomainStatus(is_owned=True)})
    assert "login.z.test" in approved(cluster)
    assert cluster.state.dns_zones["z.test"].adopting == ()


def test_zone_survives_a_snapshot_and_takes_its_secret_when_removed(cluster):
    report(cluster, domains=OWNED)
    assert decode_snapshot(encode_snapshot(cluster.state)).dns_zones["z.test"].domains == OWNED
    for domain in ("notz.test", "unrouted.z.test"):
        refused(cluster, "not_found", AdoptDomain, pattern=domain)
    done(cluster, RemoveZone, zone="z.test")
    assert not cluster.state.secrets


def test_forecast_includes_the_ttl_and_everything_that_stops_a_move(cluster):
    floating = ("192.0.2.9",)
    nodes = {
        "n-1": SimpleNamespace(
            accepts_work=True,
            is_witness=False,
            ingress=IngressFacts(addresses=("192.0.2.1",), floating=floating, floating_held=floating),
        ),
        "n-2": SimpleNamespace(
            accepts_work=True, is_witness=False, ingress=IngressFacts(addresses=("192.0.2.2",), floating=floating)
        ),
    }

    def forecast(domain, lost="n-1", **options):
        return forecast_address(cluster.state, nodes, domain, lost, **options)[:2]

    report(cluster, domains=OWNED)
    assert forecast("www.z.test") == (AddressKind.DNS, 20)
    assert forecast("www.z.test", has_quorum=False) == (AddressKind.DNS, None)
    assert forecast("notz.test") == (AddressKind.UNMANAGED, None)
    done(cluster, PutFloatingIp, floating_ip=floating[0])
    assert [forecast(None, one) for one in nodes] == [(AddressKind.FLOATING, 10), (AddressKind.FLOATING, 0)]
    assert address_failures(cluster.state, nodes) == 0
    report(cluster, failure="the token has expired")
    assert forecast("www.z.test") == (AddressKind.DNS, None)
    assert address_failures(cluster.state, nodes) == 1
