"""The client side of an RPC session: matching replies to requests, and protocol violations."""

import contextlib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.membership_interface import Acked, Finished, KeyOperation, QueryParams
from gossip.rpc.client_session import STOPPED_MAX, ClientSession, Incoming, Record, Reply
from gossip.rpc.protocol import AUTH_REQUIRED, CodecError, Limits, encode_reply_header, pack_value
from gossip.rpc.reply_codec import encode_joined, encode_log, encode_query_result
from gossip.rpc.requests import ChangeKeys, FollowLog, Join, ListMembers, ReadStats, SendEvent, SendQuery
from tests.support.example_counts import examples


def test_replies_find_their_requests_in_any_order() -> None:
    talk = ClientSession()
    first, _ = talk.begin(Join(addresses=("a",)))
    second, _ = talk.begin(SendEvent(name="e"))
    assert (first, second) == (1, 2)
    data = encode_reply_header(2, "too long") + encode_reply_header(1) + encode_joined(3)
    assert talk.receive(data) == [Reply(2, "too long", {}), Reply(1, "", {b"Num": 3})]
    assert talk.open_count == 0


def test_command_error_has_a_body_and_an_earlier_error_has_none() -> None:
    talk = ClientSession()
    talk.begin(ChangeKeys(operation=KeyOperation.LIST))
    talk.begin(ReadStats())
    data = encode_reply_header(1, "1/2 nodes reported failure")
    assert talk.receive(data) == []
    assert talk.receive(pack_value({"NumNodes": 2})) == [Reply(1, "1/2 nodes reported failure", {b"NumNodes": 2})]
    assert talk.receive(encode_reply_header(2, AUTH_REQUIRED)) == [Reply(2, AUTH_REQUIRED, {})]


def test_stream_runs_until_dropped_and_late_records_are_ignored() -> None:
    talk = ClientSession()
    seq, _ = talk.begin(FollowLog(level="info"))
    record = encode_reply_header(seq) + encode_log("line")
    assert talk.receive(encode_reply_header(seq) + record) == [Reply(seq, "", {}), Record(seq, {b"Log": b"line"})]
    assert talk.forget_stream(seq)
    other, _ = talk.begin(SendEvent(name="e"))
    assert talk.receive(record + encode_reply_header(other) + record) == [Reply(other, "", {})]
    assert not talk.forget_stream(seq)


def test_query_ends_on_its_done_record() -> None:
    talk = ClientSession()
    seq, _ = talk.begin(SendQuery(question=QueryParams(name="q")))
    head = encode_reply_header(seq)
    found = talk.receive(head + head + encode_query_result(Acked("n")) + head + encode_query_result(Finished()))
    assert [type(one) for one in found] == [Reply, Record, Record]
    assert talk.open_count == 0
    with pytest.raises(CodecError, match="request 1"):
        talk.receive(head)


def test_rejected_stream_is_not_registered() -> None:
    talk = ClientSession()
    seq, _ = talk.begin(FollowLog(level="loud"))
    assert talk.receive(encode_reply_header(seq, "Unknown log level: LOUD")) == [
        Reply(seq, "Unknown log level: LOUD", {})
    ]
    assert talk.open_count == 0


def test_unsolicited_replies_end_the_session() -> None:
    talk = ClientSession()
    with pytest.raises(CodecError) as caught:
        talk.receive(encode_reply_header(9))
    assert caught.value.cause == "unknown_seq"
    talk = ClientSession()
    seq, _ = talk.begin(SendEvent(name="e"))
    talk.withdraw(seq)
    with pytest.raises(CodecError):
        talk.receive(encode_reply_header(seq))


def test_streams_long_over_are_forgotten() -> None:
    talk = ClientSession()
    for _ in range(STOPPED_MAX + 1):
        seq, _ = talk.begin(FollowLog(level="info"))
        talk.receive(encode_reply_header(seq))
        talk.forget_stream(seq)
    assert talk.receive(encode_reply_header(2) + encode_log("late")) == []
    with pytest.raises(CodecError, match="unknown request"):
        talk.receive(encode_reply_header(1) + encode_log("late"))


def test_oversized_reply_is_not_buffered() -> None:
    talk = ClientSession(Limits(4096, 4096))
    seq, _ = talk.begin(ListMembers())
    talk.receive(encode_reply_header(seq))
    with pytest.raises(CodecError) as caught:
        talk.receive(pack_value({"Members": ["x" * 90] * 200}))
    assert caught.value.cause == "too_large"


@settings(max_examples=examples(300))
@given(data=st.binary(max_size=300), cut=st.integers(0, 300))
def test_hostile_agents_give_replies_records_or_one_error(data: bytes, cut: int) -> None:
    talk = ClientSession()
    talk.begin(ListMembers())
    talk.begin(FollowLog(level="info"))
    talk.receive(encode_reply_header(2))
    found: list[Incoming] = []
    with contextlib.suppress(CodecError):
        found += talk.receive(data[:cut])
        found += talk.receive(data[cut:])
    assert {one.seq for one in found} <= {1, 2}
