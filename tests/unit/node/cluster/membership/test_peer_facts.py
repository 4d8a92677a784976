"""Decoding and validation of the facts that peers publish."""

import msgspec

from gossip.facts import FactLearned
from node.cluster.membership.peer_facts import RATES_KEY, PeerFacts
from node.core.observed_state import ObservedTable
from orca.model.ids import NodeId


def test_peer_request_rates_are_published_until_withdrawn() -> None:
    known, heard, changes = PeerFacts(ObservedTable()), list[tuple[NodeId, dict[int, int]]](), list[bool]()
    known.on_rates.subscribe(lambda node, rates: heard.append((node, rates)))
    known.changed.subscribe(lambda: changes.append(True))
    node = NodeId("n-b")

    def learn(value: bytes | None, *, is_ours: bool = True) -> None:
        known.learn(FactLearned(writer=node, key=RATES_KEY, version=1, value=value), is_ours=is_ours)

    learn(msgspec.msgpack.encode({7: 1500}))
    learn(msgspec.msgpack.encode({8: 1}), is_ours=False)
    learn(b"\xc1")
    learn(msgspec.msgpack.encode({"a": 1}))
    assert (heard, known.unreadable) == ([(node, {7: 1500})], 2)
    assert not changes, "nobody decides by it where replicas run"
    learn(None)
    known.depart(node)
    assert heard[1:] == [(node, {}), (node, {})]
