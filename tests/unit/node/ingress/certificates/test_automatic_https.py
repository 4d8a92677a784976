"""Which domains get a public certificate and a redirect without a setting."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import PutIssuer
from consensus.state.records.previews import PreviewRecord
from node.ingress.certificates import automatic_https
from node.ingress.certificates.automatic_https import with_automatic_https
from node.ingress.certificates.renewal_policy import public_domains
from node.ingress.route_builder import routed_service
from orca.model.services.views import RolloutState
from orca.model.spec.ingress import HttpsMode, IngressSpec, TlsSpec
from orca.model.spec.service import RouteSpec
from tests.support.consensus.desired_state import Cluster, make_spec

SHOP, BLOG = "shop.example.com", "blog.example.com"
OPT_OUTS = [{"uses_ingress_ca": True}, {"passes_tls": True}, {"tls": TlsSpec(certificate="crt", key="key")}]


def web(*domains, name="web", path="/", project="default", **ingress):
    routes = tuple(RouteSpec(domain=domain, path=path) for domain in domains)
    return replace(make_spec(name, routes=routes, ingress=IngressSpec(**ingress)), project=project)


class Site(Cluster):
    def __init__(self, *, has_ca=True):
        super().__init__()
        if has_ca:
            self.use_ca()

    def use_ca(self):
        self.apply(PutIssuer(directory="https://ca.example", **self._stamp()))

    def plan(self, *specs, source=None, is_confined=False):
        return with_automatic_https(self.state, specs, new_preview_source=source, is_confined=is_confined)

    def automatic(self, *specs, **options):
        return [domain for spec in self.plan(*specs, **options) for domain in spec.ingress.automatic_domains]

    def deploy(self, spec):
        """Return the domains that are then certified, and those of `spec` that are redirected."""
        self.put(*self.plan(spec))
        routed = routed_service(self.state, self.state.services[spec.id], {}, "n-1")
        return sorted(public_domains(self.state)), list(routed.automatic_redirects)


def test_new_public_domain_gets_both_and_keeps_them():
    site = Site()
    assert site.deploy(web("Shop.Example.com")) == ([SHOP], [SHOP])
    assert site.deploy(web(SHOP, queue_max=7)) == ([SHOP], [SHOP])
    assert site.state.services["default/web"].spec.as_written() == web(SHOP, queue_max=7)


def test_domain_from_before_the_ca_stays_as_it_is_beside_a_new_one():
    site = Site(has_ca=False)
    assert site.deploy(web(SHOP)) == ([], [])
    site.use_ca()
    assert site.plan(web(SHOP)) == (web(SHOP),)
    assert site.automatic(web(SHOP, BLOG)) == [BLOG]
    assert site.automatic(web(SHOP, name="renamed"), web(SHOP, name="api", path="/api")) == []
    assert site.deploy(web(SHOP, acme=True)) == ([SHOP], []), "it has asked for a certificate, not for a redirect"


def test_domain_keeps_both_in_another_service_and_without_the_ca():
    site = Site()
    site.deploy(web(SHOP))
    site.state.issuer = None
    assert site.automatic(web(SHOP, BLOG, name="api", path="/api")) == [SHOP]


def test_removed_setting_leaves_the_domain_its_certificate():
    site = Site()
    site.put(web(SHOP, acme=True, https=HttpsMode.REDIRECT))
    assert site.automatic(web(SHOP, acme=True, https=HttpsMode.REDIRECT)) == []
    assert site.automatic(web(SHOP, name="api", path="/api")) == []
    assert site.automatic(web(SHOP)) == [SHOP]


def test_explicit_https_wins():
    assert Site().deploy(web(SHOP, declines_redirect=True)) == ([SHOP], [])
    assert Site().deploy(web("shop.test", acme=True)) == (["shop.test"], ["shop.test"])


@pytest.mark.parametrize("setting", OPT_OUTS)
def test_explicit_tls_wins_for_every_service_of_the_domain(setting):
    site = Site()
    assert site.automatic(web(SHOP, **setting), web(SHOP, BLOG, name="api", path="/api")) == [BLOG]
    site.deploy(web(SHOP))
    assert site.automatic(web(SHOP, **setting)) == []


@pytest.mark.parametrize(
    "domain",
    [None, "shop", "192.0.2.1", "*.example.com", "a_b.example.com", "a.test", "a.localhost", "a.internal", "a.local"],
)
def test_name_that_the_ca_cannot_certify_is_left_alone(domain):
    assert Site().automatic(web(domain)) == []


def test_wildcard_needs_a_managed_zone_and_an_admin(monkeypatch):
    monkeypatch.setattr(automatic_https, "zone_of", lambda _state, _domain: object())
    assert Site().automatic(web("*.example.com")) == ["*.example.com"]
    assert Site().automatic(web("*.example.com"), is_confined=True) == []


@pytest.mark.parametrize("source_is_automatic", [True, False])
def test_preview_follows_its_source(source_is_automatic):
    site = Site(has_ca=source_is_automatic)
    site.deploy(web(SHOP))
    site.use_ca()
    preview = web(f"pr-1.{SHOP}", project="pr-1")
    expected = [f"pr-1.{SHOP}"] if source_is_automatic else []
    assert site.automatic(preview, source="default") == expected
    site.state.project_copies["pr-1"] = PreviewRecord(source="default")
    assert site.automatic(preview) == expected


def test_domain_that_a_rollout_drops_keeps_its_certificate_while_it_is_served():
    site = Site()
    site.deploy(web(SHOP))
    record = site.state.services["default/web"]
    site.state.services["default/web"] = replace(record, rollout=replace(record.rollout, state=RolloutState.COMPLETED))
    assert site.deploy(web(BLOG)) == ([BLOG, SHOP], [BLOG, SHOP])


def test_cluster_with_nodes_of_the_previous_release_stores_what_they_would():
    site = Site()
    site.state.schema = 8
    assert site.plan(web(SHOP, declines_redirect=True, uses_ingress_ca=True), web(BLOG)) == (web(SHOP), web(BLOG))
