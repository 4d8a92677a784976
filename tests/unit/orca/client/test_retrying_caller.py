"""What a client reports when its node disappears."""

import pytest
from trio.testing import memory_stream_pair

from orca.client import NodeAddress
from orca.client.retrying_caller import Caller
from orca.errors import ProposalLostError


async def test_write_to_a_node_that_then_dies_has_an_unknown_outcome(autojump_clock):
    connections = [memory_stream_pair()[0]]

    async def connect():
        if not connections:
            raise ConnectionRefusedError
        return connections.pop()

    with pytest.raises(ProposalLostError):
        await Caller(NodeAddress(host="n1"), 1, connect=connect).call("POST", "/v1/deploys", is_write=True)
