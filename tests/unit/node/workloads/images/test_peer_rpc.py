"""Image queries while a host is dead but not yet reported as failed."""

from contextlib import asynccontextmanager

import msgspec
import trio

from node.workloads.images.peer_rpc import RESPONSE_S, FindImage, ImagePeers, Response
from node.workloads.images.pin_policy import Candidate, Evidence
from orca.model.images.pins import ImagePin

PIN = ImagePin(digest="sha256:" + "a" * 64)
MATCH = Candidate(pin=PIN, evidence=Evidence.OWN_TAG)
REPLIES = {"empty": (0, None), "holder": (1, MATCH), "dead": (float("inf"), None)}


class Peer:
    def __init__(self, name):
        self.delay_s, self.found = REPLIES[name]

    async def send(self, _frames):
        await trio.lowlevel.checkpoint()

    async def receive(self):
        await trio.sleep(self.delay_s)
        return msgspec.msgpack.encode(Response(found=self.found))


class Mesh:
    @asynccontextmanager
    async def connect(self, node, _purpose):
        yield Peer(node)


async def find(*nodes):
    return await ImagePeers("own", None, Mesh(), None, list).ask(nodes, FindImage(image="app:1", pin=PIN))


async def test_first_node_that_has_an_image_ends_the_search(autojump_clock):
    assert await find("dead", "empty", "holder") == [MATCH]
    assert autojump_clock.current_time() == 1


async def test_image_is_missing_only_after_every_node_had_time_to_respond(autojump_clock):
    assert await find("dead", "empty") == []
    assert autojump_clock.current_time() == RESPONSE_S
