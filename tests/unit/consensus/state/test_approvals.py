"""Only a deployer without project limits approves a destination, before and after the move to schema 3."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import CreateApiToken, RaiseSchema
from consensus.state.handlers.deploys.revisions import REVISIONS_KEPT
from consensus.state.queries.ingress.approvals import approvals_of, auth_key, destinations, guest_key, registry_key
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.job_derivation import ONE_OFF
from orca.model.spec.route_rules import AskSpec, RouteRules
from orca.model.spec.service import RestartPolicy, RestartSpec, RouteSpec, WasmModule
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import admit, digest, done

URL = "http://127.0.0.1:9091/"
KEY = auth_key(URL)
RULES = RouteRules(ask=AskSpec(url=URL))
SPEC = make_spec(ingress=IngressSpec(rules=RULES))


def make_cluster(schema, *, has_limited_token=True):
    cluster = Cluster()
    admit(cluster)
    cluster.state.schema = schema
    for name, projects in (("ops", ()), ("ci", ("default",)))[: 1 + has_limited_token]:
        fields = {"name": name, "projects": projects, "role": ApiRole.DEPLOYER}
        done(cluster, CreateApiToken, token=name, secret_hash=digest(name), **fields)
    return cluster


def approved(cluster):
    """Return the approvals, which an upgrade must change as little as the revisions."""
    before = approvals_of(cluster.state, "default"), [one.revisions for one in cluster.state.services.values()]
    if cluster.state.schema == 2:
        assert not any(one.approved for one in cluster.state.services.values()), "older nodes must read the state"
        done(cluster, RaiseSchema, to=3)
    assert (
        approvals_of(cluster.state, "default"),
        [one.revisions for one in cluster.state.services.values()],
    ) == before
    assert not approvals_of(cluster.state, "other")
    return before[0]


@pytest.fixture(params=[2, 3])
def cluster(request):
    return make_cluster(request.param)


@pytest.mark.parametrize("actor", ["user:ann", "unix:0", "loopback", "token:ops"])
def test_approval_outlasts_a_deploy_by_a_limited_token(cluster, actor):
    cluster.put(SPEC, actor=actor)
    cluster.put(replace(SPEC, env={"A": "b"}), actor="token:ci")
    assert approved(cluster) == {KEY}


@pytest.mark.parametrize("actor", ["token:ci", "token:revoked", "webhook:removed", "auto-remediate", "schedule"])
def test_admin_approves_nothing_by_operating_a_service(cluster, actor):
    cluster.put(SPEC, actor=actor)
    cluster.restart("default/web")
    cluster.scale("default/web", 2)
    cluster.roll_back("default/web", 1)
    assert approved(cluster) == set()


def test_unchanged_deploy_approves_without_a_revision_and_an_edit_does_not():
    cluster = make_cluster(3)
    cluster.put(SPEC, actor="token:ci")
    cluster.put(SPEC, is_edit=True)
    assert approved(cluster) == set()
    revision = cluster.state.revision
    cluster.put(SPEC)
    assert approved(cluster) == {KEY}
    assert (len(cluster.state.services["default/web"].revisions), cluster.state.revision > revision) == (1, True)


def test_run_approves_only_what_it_does_not_inherit(cluster):
    cluster.put(make_spec(image="theirs.test/web"), actor="token:ci")
    for name in ("theirs", "mine"):
        run = {"labels": {ONE_OFF: "true"}, "restart": RestartSpec(policy=RestartPolicy.NEVER)}
        cluster.put(make_spec(f"{name}-run-1", f"{name}.test/web", **run))
    assert approved(cluster) == {registry_key("mine.test")}


def test_approval_ends_with_the_last_revision_that_names_it(cluster):
    cluster.put(SPEC)
    for number in range(REVISIONS_KEPT):
        assert approvals_of(cluster.state, "default") == {KEY}
        cluster.put(make_spec(env={"N": str(number)}), actor="token:ci")
    assert approved(cluster) == set()


@pytest.mark.parametrize("has_limited_token", [False, True])
def test_deploy_that_left_the_history_counts_only_if_no_limited_token_could_have_made_it(has_limited_token):
    cluster = make_cluster(2, has_limited_token=has_limited_token)
    cluster.put(SPEC)
    for _ in range(REVISIONS_KEPT):
        cluster.restart("default/web")
    assert approved(cluster) == (set() if has_limited_token else {KEY})


def test_destinations_cover_routes_and_are_bound_to_the_module_but_exclude_the_wildcard():
    module = WasmModule(module="sha256:a", allowed_hosts=("*", "*:443", "db.test:5432"))
    spec = replace(make_spec(routes=(RouteSpec(rules=RULES),)), source=module)
    assert destinations(spec) == {KEY, guest_key(module, "db.test:5432")}
    assert destinations(replace(spec, source=replace(module, module="sha256:b"))) & destinations(spec) == {KEY}
