"""A file that an older node accepted still deploys through it. The nodes know the fields in `tests/recorded`."""

import json

import msgspec
import pytest
from msgspec.structs import replace

from orca.client import NodeAddress, NodeClient
from orca.commands.mixed_version_deploy import send_specs
from orca.errors import InvalidRequestError, NodeUnreachableError, NotAvailableError, UpgradePendingError
from orca.model.core_api_view import DeployRequest
from orca.model.options_for_older_nodes import OPTIONS_PENDING, OWNERS_PENDING, PLATFORM_PENDING, STRICTNESS_PENDING
from orca.model.preview import CopyRequest
from orca.model.spec import LIFECYCLE_PENDING, MountSpec, without_lifecycle_options
from orca.model.updates.progress import RehearsalRequest
from tests.support.added_spec_fields import spec_with
from tests.support.paths import ROOT

FIRST_BUILD = "0.1.0-first"
NOT_PRUNED = "nothing is pruned: until every node is upgraded, pruning cannot keep a service"
NOT_SHIPPED = "until every node is upgraded, config binds are not shipped and mount options are ignored"
NOT_WRITABLE = "until every node is upgraded, add `:rw` to settings files that are written to"


class Accepted(msgspec.Struct):
    request: DeployRequest
    warnings: tuple[str, ...] = ()


class ReleasedNode(NodeClient):
    """A client whose node decodes requests as `release` did. It raises what `refuse` returns for a decoded one."""

    def __init__(self, release, refuse=lambda request: None):
        super().__init__(NodeAddress(host="127.0.0.1", port=1), new_request_id=lambda: None)
        recorded = json.loads((ROOT / "tests" / "recorded" / "clients" / f"{release}.json").read_text())
        self.fields = {name: kind["names"] for name, kind in recorded.items()}
        self.refuse = refuse
        self.posted = []

    async def _call(self, method, target, reply, request=None, **_):
        if (method, target) == ("GET", "/v1/openapi.json"):
            schemas = {name: {"properties": {field: {} for field in fields}} for name, fields in self.fields.items()}
            return msgspec.convert({"components": {"schemas": schemas}}, reply)

        self.posted.append(request)
        self.decode(request)
        if error := self.refuse(request):
            raise error
        return Accepted(request)

    def decode(self, value):
        if isinstance(value, tuple):
            for item in value:
                self.decode(item)
        elif isinstance(value, msgspec.Struct):
            encoded = msgspec.to_builtins(value)
            for name in filter(encoded.__contains__, value.__struct_fields__):
                if name not in self.fields[type(value).__name__]:
                    raise InvalidRequestError(self.rejection_of(name))
                self.decode(getattr(value, name))

    def rejection_of(self, name):
        return f"request body is not a valid DeployRequest: Object contains unknown field `{name}`"


def request_with(*features, **fields):
    return DeployRequest(specs=(spec_with(*features),), **fields)


async def deploy(node, request, unshipped=()):
    """Return the request that `node` accepted, and the warnings."""
    reported = []
    reply = await send_specs(node.deploy, request, unshipped, reported.append)
    return reply.request, [*(warning.text for warning in reported), *reply.warnings]


@pytest.mark.parametrize(
    ("release", "sent", "accepted", "warnings"),
    [
        ("0.5.0", request_with("strict failover", "platform"), request_with("strict failover", "platform"), []),
        (
            "0.4.0",
            request_with("strict failover", "platform"),
            request_with("failover", "platform"),
            [STRICTNESS_PENDING],
        ),
        ("0.4.0", request_with("strict postgres"), request_with("postgres"), [STRICTNESS_PENDING]),
        (
            "0.3.0",
            request_with("strict failover", "platform", credentials=("hunter22",)),
            request_with("failover", credentials=("hunter22",)),
            [STRICTNESS_PENDING, PLATFORM_PENDING],
        ),
        ("0.2.0", request_with("uid", credentials=("hunter22",)), request_with("uid"), []),
        ("0.1.0", request_with(prune=True, keep=("default/db",)), request_with(), [NOT_PRUNED]),
        ("0.1.0", request_with(prune=True, credentials=("hunter22",)), request_with(prune=True), []),
        (
            FIRST_BUILD,
            request_with(host_binds={"default/web": (MountSpec(target="/a"),)}),
            request_with(),
            [NOT_WRITABLE],
        ),
        (FIRST_BUILD, request_with("container options"), request_with(), [OPTIONS_PENDING]),
        (FIRST_BUILD, request_with("may_finish", "platform"), request_with(), [PLATFORM_PENDING, LIFECYCLE_PENDING]),
        (FIRST_BUILD, request_with("allows_overlap"), request_with(), [NOT_SHIPPED]),
    ],
)
async def test_node_gets_the_request_without_what_it_lacks(release, sent, accepted, warnings):
    assert await deploy(ReleasedNode(release), sent) == (accepted, warnings)


async def test_node_without_file_owners_still_gets_the_other_options():
    accepted, warnings = await deploy(ReleasedNode("0.1.0"), request_with("uid", "container options"))

    [spec] = accepted.specs
    assert (spec.files[0].uid, spec.source.options.tty) == (0, True)
    assert warnings == [OWNERS_PENDING]


async def test_first_build_gets_the_unshipped_binds_and_probes_for_a_healthcheck():
    unshipped = replace(spec_with("healthcheck"), mounts=(MountSpec(target="/data", source="/etc/web"),))
    request = request_with("shipped bind", "healthcheck", "platform")

    accepted, warnings = await deploy(ReleasedNode(FIRST_BUILD), request, (unshipped,))

    assert accepted.specs == (without_lifecycle_options(unshipped),)
    assert warnings == [PLATFORM_PENDING, NOT_SHIPPED, LIFECYCLE_PENDING]


async def test_node_that_predates_image_pins_gets_no_builds():
    accepted, [warning] = await deploy(ReleasedNode(FIRST_BUILD), request_with(builds={"web": ""}))

    assert accepted == request_with()
    assert "ignores a changed image" in warning


@pytest.mark.parametrize(
    ("release", "sent", "key"),
    [
        (FIRST_BUILD, request_with("failover", "container options"), "failover"),
        ("0.2.0", request_with("snapshot interval", builds={"web": ""}), "failover"),
        ("0.2.0", request_with("empty hold of a route", "failover"), "hold"),
        ("0.2.0", request_with(copy=CopyRequest()), "copy"),
        ("0.3.0", request_with("snapshot interval"), "failover.snapshot_every"),
        ("0.3.0", request_with(copy=CopyRequest(budget_bytes=2**30)), "budget"),
        ("0.4.0", request_with("tunnel off"), "ingress.tunnel"),
        ("0.4.0", request_with("exempt"), "updates"),
        ("0.4.0", request_with(rehearsal=RehearsalRequest()), "--rehearse"),
        ("0.5.0", request_with("exempt"), "exempt"),
        ("0.5.0", request_with("update budget"), "budget"),
        ("0.5.0", request_with("allows_outgoing"), "allow outgoing"),
        ("0.5.0", request_with(rehearsal=RehearsalRequest(exempt=("a",))), "exempt"),
        ("0.5.0", request_with(rehearsal=RehearsalRequest(budget_bytes=2**30)), "budget"),
        ("0.5.0", request_with(rehearsal=RehearsalRequest(allows_outgoing=True)), "allow outgoing"),
    ],
)
async def test_essential_setting_is_never_left_out_and_is_reported_by_its_key(release, sent, key):
    with pytest.raises(NotAvailableError) as raised:
        await deploy(ReleasedNode(release), sent)
    assert raised.value.message == f"`{key}` works only once every node is upgraded; this node runs an earlier release"


@pytest.mark.parametrize(
    ("release", "feature", "field"),
    [
        (FIRST_BUILD, "shipped bind", "content"),
        (FIRST_BUILD, "allowed_hosts", "allowed_hosts"),
        ("0.1.0", "postgres", "postgres"),
        ("0.3.0", "unheld_ports", "unheld_ports"),
        ("0.5.0", "disposable", "disposable"),
    ],
)
async def test_other_unknown_fields_end_with_the_error_of_the_node(release, feature, field):
    with pytest.raises(InvalidRequestError, match=f"unknown field `{field}`"):
        await deploy(ReleasedNode(release), request_with(feature))


async def test_upgraded_node_of_an_older_cluster_gets_the_request_without_what_is_pending():
    node = ReleasedNode("0.5.0", lambda request: UpgradePendingError("not yet") if request.keep else None)

    assert await deploy(node, request_with("uid", prune=True, keep=("default/db",))) == (
        request_with("uid"),
        [NOT_PRUNED],
    )


@pytest.mark.parametrize("release", ["0.1.0", "0.5.0"])
async def test_request_that_is_invalid_for_another_reason_is_sent_once(release):
    node = ReleasedNode(release, lambda request: InvalidRequestError("no such lock"))

    with pytest.raises(InvalidRequestError, match="no such lock"):
        await deploy(node, request_with("healthcheck", "container options", builds={"web": ""}))
    assert len(node.posted) == 1


async def test_words_of_the_rejection_decide_nothing():
    node = ReleasedNode("0.3.0")
    node.rejection_of = lambda name: "no"
    assert await deploy(node, request_with("platform")) == (request_with(), [PLATFORM_PENDING])

    node = ReleasedNode("0.5.0", lambda request: InvalidRequestError("no lock is named 'unknown field'"))
    with pytest.raises(InvalidRequestError, match="no lock"):
        await deploy(node, request_with("platform"))
    assert len(node.posted) == 1


async def test_rejection_is_raised_if_the_node_goes_away_before_it_lists_its_fields():
    class VanishingNode(ReleasedNode):
        async def _call(self, method, *arguments, **options):
            if method == "GET":
                raise NodeUnreachableError("gone")
            return await super()._call(method, *arguments, **options)

    with pytest.raises(InvalidRequestError, match="unknown field `architecture`"):
        await deploy(VanishingNode("0.3.0"), request_with("platform"))
