"""Decoding and validation of the facts that peers publish."""

import msgspec

from gossip.facts import FactLearned
from gossip.facts.config import VALUE_BYTES_MAX
from node.cluster.membership.peer_facts import BLOCKED_KEY, RATES_KEY, PeerFacts, encode_blocked
from node.core.state.observed_state import ObservedTable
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


def test_waiting_reasons_of_many_services_fit_in_one_fact():
    known, blocked = PeerFacts(ObservedTable()), {f"shop/web{number}": "no memory " * 50 for number in range(2000)}
    known.learn(FactLearned(writer="n-b", key=BLOCKED_KEY, version=1, value=encode_blocked(blocked)), is_ours=True)
    assert known.blocked == {"n-b": blocked}
    assert len(encode_blocked({service: service * 50 for service in blocked})) < VALUE_BYTES_MAX
