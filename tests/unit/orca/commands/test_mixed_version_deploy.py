"""A file that an older node accepted still deploys through it."""

import msgspec

from orca.commands.mixed_version_deploy import send_specs
from orca.errors import InvalidRequestError
from orca.model.connectivity import with_options
from orca.model.core_api_view import DeployRequest
from orca.model.spec import FileSpec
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
