"""A file that an older node accepted still deploys through it."""

import msgspec
import pytest

from orca.commands.mixed_version_deploy import send_specs
from orca.errors import InvalidRequestError, NotAvailableError
from orca.model.connectivity import with_options
from orca.model.core_api_view import DeployRequest
from orca.model.failover import FailoverSpec
from orca.model.spec import FileSpec, PlacementSpec
from tests.support.consensus.desired_state import make_spec


async def test_node_without_file_owners_still_gets_the_other_options():
    def request(uid):
        return DeployRequest(specs=(with_options(make_spec(files=(FileSpec(target="/a", uid=uid),)), tty=True),))

    async def send(sent):
        if b'"uid"' in msgspec.json.encode(sent):
            raise InvalidRequestError("Object contains unknown field `uid`")
        return sent

    warnings = []
    assert await send_specs(send, request(1000), (), warnings.append) == request(0)
    assert len(warnings) == 1


async def test_platform_is_left_out_with_a_warning_for_a_node_that_ignored_it():
    async def send(sent):
        if b'"architecture"' in msgspec.json.encode(sent):
            raise InvalidRequestError("Object contains unknown field `architecture`")
        return sent

    warnings = []
    request = DeployRequest(specs=(make_spec(placement=PlacementSpec(architecture="amd64"), failover=FailoverSpec()),))

    sent = await send_specs(send, request, (), warnings.append)

    assert sent.specs == (make_spec(failover=FailoverSpec()),)
    assert "`platform`" in warnings[0].text


async def test_explicit_durability_deploys_through_a_node_for_which_it_is_the_only_default():
    async def send(sent):
        if b'"is_strict"' in msgspec.json.encode(sent):
            raise InvalidRequestError("Object contains unknown field `is_strict`")
        return sent

    warnings = []
    request = DeployRequest(specs=(make_spec(failover=FailoverSpec(is_strict=True)),))

    sent = await send_specs(send, request, (), warnings.append)

    assert sent.specs[0].failover.needs_standby
    assert "deploy again" in warnings[0].text


async def test_failover_is_never_left_out_for_an_older_node():
    async def send(sent):
        assert sent.specs[0].failover is not None
        raise InvalidRequestError("Object contains unknown field `failover` - at `$.specs[0]`")

    request = DeployRequest(specs=(with_options(make_spec(failover=FailoverSpec()), tty=True),))
    with pytest.raises(NotAvailableError, match="`failover` works only once every node is upgraded"):
        await send_specs(send, request, (), [].append)


async def test_node_without_the_snapshot_interval_is_reported_with_that_key():
    async def send(sent):
        raise InvalidRequestError("Object contains unknown field `snapshot_every_s` - at `$.specs[0].failover`")

    request = DeployRequest(specs=(make_spec(failover=FailoverSpec(snapshot_every_s=60)),))
    with pytest.raises(NotAvailableError, match=r"`failover\.snapshot_every` works only once"):
        await send_specs(send, request, (), [].append)
