"""A project-limited actor cannot take the domains or ports of another project."""

import pytest

from consensus.state.commands import (
    CommitPlan,
    CreateApiToken,
    RollbackService,
    RolloutUpdate,
    ShareDomain,
    UnshareDomain,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.queries.ingress.domain_overlaps import overlap_warnings
from consensus.state.queries.ingress.traffic_claims import (
    REMEDIATION_ACTOR,
    NodeClaims,
    claim_conflict,
    limited_projects,
)
from consensus.state.records.access import WebhookRecord
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.monitoring.doctor.project_checks import project_findings
from node.proxy.routing.route_table import RoutedService, build_route_table
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.services.views import RolloutState
from orca.model.spec.ingress import IngressSpec, RelayedPort
from orca.model.spec.route_rules import RedirectSpec
from orca.model.spec.service import PortSpec, Protocol, RouteSpec
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import admit, digest, done, refused

BLOG, SHOP = "token:blog", "token:shop"
PASSTHROUGH = IngressSpec(passes_tls=True)


def make_cluster(schema=SCHEMA):
    cluster = Cluster()
    admit(cluster, name="n1.nodes.example")
    cluster.state.schema = schema
    for name, projects in (("blog", ("blog",)), ("shop", ("shop",)), ("both", ("blog", "shop")), ("ops", ())):
        fields = {"token": name, "name": name, "secret_hash": digest(name), "projects": projects}
        done(cluster, CreateApiToken, role=ApiRole.DEPLOYER, **fields)
    return cluster


@pytest.fixture
def cluster():
    return make_cluster()


def site(project, *routes, name="web", **fields):
    found = tuple(one if isinstance(one, RouteSpec) else RouteSpec(one) for one in routes)
    return make_spec(name, project=project, routes=found, **fields)


def allowed(cluster, spec, actor="ann"):
    outcome = cluster.put(spec, actor=actor)
    assert not outcome.error, outcome.message


def denied(cluster, spec, actor=BLOG):
    before = cluster.image()
    outcome = cluster.put(spec, actor=actor)
    assert (outcome.error, cluster.image()) == ("forbidden", before), outcome
    return outcome.message


def complete(cluster, service):
    revision = cluster.record(service).current.revision
    update = RolloutUpdate(
        service=service, revision=revision, state=RolloutState.COMPLETED, healthy=1, deadline_at_ms=0
    )
    assert not cluster.apply(CommitPlan(base=cluster.state.revision, at_ms=0, rollouts=(update,))).error


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("shop.test", RouteSpec("shop.test")),
        ("shop.test", RouteSpec("shop.test", methods=("GET", "POST"))),
        ("shop.test", RouteSpec("shop.test", "/login")),
        ("shop.test", RouteSpec("shop.test", headers={"cookie": ""})),
        ("shop.test", RouteSpec("shop.test", "/a", redirect=RedirectSpec("https://blog.test"))),
        ("shop.test", "SHOP.test."),
        ("shop.test", "*.test"),
        ("shop.test", None),
        ("a.b.shop.test", "*.shop.test"),
        (RouteSpec("shop.test", "/api"), RouteSpec("shop.test", "/blog")),
        (RouteSpec("shop.test", redirect=RedirectSpec("https://www.shop.test")), RouteSpec("shop.test", "/a")),
        ("*.shop.test", "eu.shop.test"),
        ("*.shop.test", "a.b.shop.test"),
        ("*.shop.test", "*.eu.shop.test"),
        ("*.shop.test", "*.test"),
        (None, RouteSpec(None, "/login")),
        (None, "localhost"),
        (None, "10.0.0.5"),
        (None, "*.0.5"),
    ],
)
def test_overlap_is_denied_only_to_limited_actors(cluster, theirs, ours):
    allowed(cluster, site("shop", theirs, name="till"))
    message = denied(cluster, site("blog", ours))
    assert "till" not in message
    assert "orca domain share" in message
    assert not claim_conflict(cluster.state, [site("blog", ours)], ())
    assert not claim_conflict(cluster.state, [site("blog", ours)], ("blog", "shop"))


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("shop.test", "blog.test"),
        ("shop.test", "myshop.test"),
        ("shop.test", "blog.shop.test"),
        ("shop.test", "*.shop.test"),
        ("*.shop.test", "shop.test"),
        ("*.shop.test", "*.myshop.test"),
        (None, "blog.test"),
        (None, "*.blog.test"),
    ],
)
def test_separate_domains_are_allowed(cluster, theirs, ours):
    allowed(cluster, site("shop", theirs))
    allowed(cluster, site("blog", ours), BLOG)


def test_error_does_not_name_the_other_domain(cluster):
    allowed(cluster, site("shop", "launch.test"))
    assert not any(word in denied(cluster, site("blog", "*.test")) for word in ("launch", "shop"))


def test_first_in_the_log_wins_a_race(cluster):
    first, second = site("shop", "new.test"), site("blog", RouteSpec("new.test", "/login"))
    assert not claim_conflict(cluster.state, [first], ("shop",)) + claim_conflict(cluster.state, [second], ("blog",))
    allowed(cluster, first, SHOP)
    denied(cluster, second)


def test_log_entries_of_earlier_schemas_apply_as_before():
    cluster = make_cluster(schema=2)
    allowed(cluster, site("shop", "shop.test"))
    assert claim_conflict(cluster.state, [site("blog", "*.test")], ("blog",))
    allowed(cluster, site("blog", "*.test"), BLOG)


def test_limits_of_each_kind_of_actor(cluster):
    for name, projects in (("open", ()), ("ci", ("blog", "wiki"))):
        text = dict.fromkeys(("repository", "branch", "domain", "secret", "created_by"), "x")
        hook = WebhookRecord(id=name, project="blog", projects=projects, created_at_ms=0, **text)
        cluster.state.webhooks[name] = hook
    expected = {
        **{actor: set() for actor in ("user:ann", "unix:0", "schedule", "token:ops", "webhook:open")},
        **{actor: {"blog"} for actor in (BLOG, "token:revoked", "webhook:removed", REMEDIATION_ACTOR)},
        "token:both": {"blog", "shop"},
        "webhook:ci": {"blog", "wiki"},
    }
    assert {actor: set(limited_projects(cluster.state, actor, [site("blog")])) for actor in expected} == expected


def test_domain_is_held_until_its_service_is_removed(cluster):
    allowed(cluster, site("shop", "shop.test"))
    for change in (lambda: cluster.scale("shop/web", 0), lambda: cluster.stop("shop/web")):
        assert not change().error
        denied(cluster, site("blog", RouteSpec("shop.test", "/login")))
    cluster.remove("shop/web")
    allowed(cluster, site("blog", "shop.test"), BLOG)


def test_domain_is_held_until_the_rollout_that_drops_it_completes(cluster):
    allowed(cluster, site("shop", "old.test"))
    complete(cluster, "shop/web")
    allowed(cluster, site("shop", "new.test", image="web:2"))
    denied(cluster, site("blog", "old.test"))
    complete(cluster, "shop/web")
    allowed(cluster, site("blog", "old.test"), BLOG)


@pytest.mark.parametrize("actor", [BLOG, REMEDIATION_ACTOR])
def test_rollback_does_not_regain_a_domain(cluster, actor):
    allowed(cluster, site("blog", RouteSpec("shop.test", "/login")), BLOG)
    allowed(cluster, site("blog", "blog.test"), BLOG)
    allowed(cluster, site("shop", "shop.test"), SHOP)
    refused(cluster, "forbidden", RollbackService, service="blog/web", to=1, actor=actor)
    done(cluster, RollbackService, service="blog/web", to=1)


def test_existing_overlap_is_kept_but_not_widened(cluster):
    old = RouteSpec("shop.test", "/blog", methods=("GET",))
    allowed(cluster, site("shop", "shop.test"))
    allowed(cluster, site("blog", old))
    allowed(cluster, site("blog", old, "blog.test", image="web:2"), BLOG)
    allowed(cluster, site("shop", "shop.test", image="web:2"), SHOP)
    for wider in (
        site("blog", RouteSpec("shop.test", "/blog")),
        site("blog", old, RouteSpec("shop.test", "/login")),
        site("blog", RouteSpec("shop.test", "/blog", methods=("GET",), headers={"cookie": ""})),
        site("blog", old, ingress=PASSTHROUGH),
        site("blog", old, ingress=IngressSpec(acme=True)),
        site("blog", old, ingress=IngressSpec(preview_header="host")),
    ):
        denied(cluster, wider)
    assert not cluster.put(site("blog", old, name="renamed"), prune=("blog",), actor=BLOG).error


def test_earlier_wildcard_neither_grows_nor_blocks_a_domain_that_an_admin_assigned(cluster):
    allowed(cluster, site("blog", "*.test"), BLOG)
    denied(cluster, site("shop", "shop.test"), SHOP)
    assert overlap_warnings(cluster.state, [site("shop", "shop.test")], ()) == ()
    allowed(cluster, site("shop", "shop.test"))
    allowed(cluster, site("shop", "shop.test", RouteSpec("shop.test", "/api")), SHOP)
    denied(cluster, site("blog", "*.test", ingress=PASSTHROUGH))
    denied(cluster, site("blog", "*.test", RouteSpec("shop.test", "/login")))


def test_earlier_catch_all_blocks_no_domain_and_is_reported_only_beside_another(cluster):
    allowed(cluster, site("blog", None), BLOG)
    (warning,) = overlap_warnings(cluster.state, [site("shop", RouteSpec(None, "/api"))], ("shop",))
    assert "blog" not in warning
    allowed(cluster, site("shop", RouteSpec("shop.test", "/api")), SHOP)
    assert not list(project_findings(cluster.state))


def test_passthrough_wildcard_leaves_the_domains_of_other_projects_alone():
    def service(name, domain, **fields):
        return RoutedService(service=name, routes=(RouteSpec(domain),), main_port=443, **fields)

    services = [service("blog/tls", "*.test", passes_tls=True), service("blog/web", "blog.test")]
    relays = build_route_table([*services, service("shop/web", "shop.test"), service("shop/eu", "*.eu.test")]).relays
    names = ("shop.test", "a.eu.test", "blog.test", "a.shop.test")
    assert [name for name in names if relays.find(name)] == ["blog.test", "a.shop.test"]


def test_shared_domain_is_open_to_the_guest_and_the_owner_until_it_is_unshared(cluster):
    guest = site("blog", RouteSpec("shop.test", "/blog"))
    allowed(cluster, site("shop", "shop.test"))
    done(cluster, ShareDomain, pattern="shop.test", projects=("blog",))
    assert decode_snapshot(encode_snapshot(cluster.state)).shared_domains == {"shop.test": ("blog",)}
    allowed(cluster, guest, BLOG)
    allowed(cluster, site("shop", "shop.test", RouteSpec("shop.test", "/api")), SHOP)
    assert claim_conflict(cluster.state, [site("wiki", RouteSpec("shop.test", "/wiki"))], ("wiki",))
    denied(cluster, site("blog", "*.test"))
    assert not list(project_findings(cluster.state))
    refused(cluster, "not_found", UnshareDomain, pattern="shop.test", projects=("wiki",))
    done(cluster, UnshareDomain, pattern="shop.test")
    allowed(cluster, guest, BLOG)
    denied(cluster, site("blog", RouteSpec("shop.test", "/login")))
    (finding,) = project_findings(cluster.state)
    assert finding.message == "overlaps: projects blog and shop both serve shop.test"


def test_shared_wildcard_excludes_names_that_others_serve_more_specifically(cluster):
    allowed(cluster, site("shop", "*.test", "shop.test"))
    done(cluster, ShareDomain, pattern="*", projects=("blog",))
    denied(cluster, site("blog", "blog.test"))
    done(cluster, ShareDomain, pattern="*.test", projects=("blog",))
    allowed(cluster, site("blog", "blog.test", RouteSpec(None, "/blog")), BLOG)
    denied(cluster, site("blog", RouteSpec("shop.test", "/login")))


@pytest.mark.parametrize("domain", ["api.example", "*.example", "n1.nodes.example", "*.nodes.example", "10.0.0.5"])
def test_names_of_nodes_and_of_the_api_must_be_shared(cluster, domain):
    node, specs = NodeClaims(names=("localhost", "API.example", "10.0.0.5")), [site("blog", domain, "localhost")]
    assert "a name of a node or its API" in claim_conflict(cluster.state, specs, ("blog",), node)
    done(cluster, ShareDomain, pattern=domain, projects=("blog",))
    assert not claim_conflict(cluster.state, specs, ("blog",), node)


RELAYED = (RelayedPort(listen=5353, port=53),)
TCP = [{"ingress": IngressSpec(tcp=RELAYED)}, {"ports": (PortSpec(53, host_port=5353, host_ip="10.0.0.5"),)}]
UDP = [{"ingress": IngressSpec(udp=RELAYED)}, {"ports": (PortSpec(53, Protocol.UDP, 5353, "::"),)}]


@pytest.mark.parametrize("theirs", TCP + UDP)
@pytest.mark.parametrize("ours", TCP + UDP)
def test_port_of_another_project_is_denied(cluster, theirs, ours):
    allowed(cluster, site("shop", **theirs))
    if (theirs in TCP) == (ours in TCP):
        assert "shop" not in denied(cluster, site("blog", **ours))
        allowed(cluster, site("blog", **ours))
    allowed(cluster, site("blog", image="web:2", **ours), BLOG)


def test_ports_are_compared_as_a_node_binds_them(cluster):
    allowed(cluster, site("shop", **TCP[1]))
    denied(cluster, site("blog", ports=(PortSpec(53, host_port=5353, host_ip="[::ffff:10.0.0.5]"),)))
    allowed(cluster, site("blog", ports=(PortSpec(53, host_port=5353, host_ip="10.0.0.6"),)), BLOG)
    relayed = site("blog", ingress=IngressSpec(tcp=(RelayedPort(listen=5350, port=53),)))
    assert claim_conflict(cluster.state, [relayed], ("blog",), NodeClaims(port_offset=3))


def test_port_of_the_node_is_denied(cluster):
    specs = [site("blog", **TCP[1])]
    assert "Orca itself" in claim_conflict(cluster.state, specs, ("blog",), NodeClaims(ports={5353}))
