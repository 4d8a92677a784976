"""Events that several nodes record keep the identity they had in release 0.1.0, whatever their wording is now.

`events/0.1.0.json` holds applied commands with the messages and checksums which that release derived from them.
"""

import json
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from consensus.replica import AppliedCommand
from consensus.state.cluster import Outcome
from consensus.state.commands import decode_command
from consensus.state.snapshot import decode_snapshot
from gossip.membership_interface import Member, MemberStatus
from gossip.serf import StatusChange
from gossip.swim_and_serf_messages import Address
from node.cluster.membership.member_events import MemberEventRecorder
from node.cluster.membership.suspicion_reporting import LASTING_MS, SuspicionFilter
from node.core.clock.real_clock import SystemClock
from node.core.monitoring.event_identity import event_subject, fingerprint_of, has_actor, is_out_of_memory
from node.monitoring.event_merge import merge_events
from node.monitoring.raft_command_events import events_of
from node.store.event_recorder import EventRecorder
from orca.model.events import EventKind, NodeEvent
from orca.model.nodes.members import MemberState, MemberView

CASES = json.loads((Path(__file__).parent / "events" / "0.1.0.json").read_text())


def recorder():
    events = []

    def append(kind, message, **fields):
        events.append(NodeEvent(sequence=len(events), node="n-new", kind=kind, message=message, **fields))

    return EventRecorder(SimpleNamespace(append=append), SystemClock()), events


def replay(case):
    applied = AppliedCommand(
        index=case["index"],
        command=decode_command(bytes.fromhex(case["command"])),
        outcome=msgspec.convert(case["outcome"], Outcome),
    )
    record, events = recorder()
    for draft in events_of(decode_snapshot(bytes.fromhex(case["state"])), applied):
        record.add(draft)
    return events


def old_event(kind, message):
    return NodeEvent(sequence=7, at_ms=0, node="n-1", kind=kind, message=message)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["events"][-1]["kind"])
def test_command_has_its_released_fingerprints_and_merges_with_its_stored_events(case):
    recorded = replay(case)
    stored = [
        msgspec.structs.replace(event, node="n-old", message=old["message"], fingerprint=None, actor="")
        for event, old in zip(recorded, case["events"], strict=True)
    ]
    for events in (recorded, stored):
        assert [fingerprint_of(one) for one in events] == [one["fingerprint"] for one in case["events"]]
    assert len(merge_events([*stored, *recorded])) == len(recorded)
    assert [has_actor(one) for one in recorded] == [has_actor(one) for one in stored]


def test_member_events_have_their_released_fingerprints():
    record, events = recorder()
    member = Member(node="two", address=Address("10.0.0.2", 7946), tags={}, status=MemberStatus.ALIVE, version=b"")
    members = MemberEventRecorder(record)
    for change in (StatusChange.FAILED, StatusChange.JOINED, StatusChange.LEFT):
        members.changed(change, member)
    members.heard(member)
    suspicions = SuspicionFilter()
    for state in (MemberState.SUSPECT, MemberState.ALIVE):
        view = MemberView(name="two", id="n-2", address="10.0.0.2:7946", state=state, state_age_ms=LASTING_MS)
        record.add(*suspicions.new_events([view]))
    released = [3463950339, 3466052136, 1493986339, 3717413104, 122855639, 3292142539]
    assert [fingerprint_of(one) for one in events] == released
    assert {one.subject for one in events} == {"two"}
    assert events[0].message.endswith("stopped responding")


def test_event_of_one_node_has_its_released_fingerprint():
    assert fingerprint_of(old_event(EventKind.NODE_STARTED, "one started")) == 413738734


@pytest.mark.parametrize(
    ("kind", "message", "subject"),
    [
        (EventKind.MEMBER_FAILED, "two (10.0.0.2:7946) does not answer any more", "two"),
        (EventKind.RUNTIME_DOWN, "docker is not available: no socket", "docker"),
        (EventKind.WEBHOOK_FAILED, "shop: main of https://x is not deployed to shop: no", "shop"),
    ],
)
def test_subject_of_a_stored_event_is_read_from_its_message_and_a_field_overrides_it(kind, message, subject):
    assert event_subject(old_event(kind, message)) == subject
    assert event_subject(msgspec.structs.replace(old_event(kind, "reworded"), subject=subject)) == subject


def test_out_of_memory_is_read_from_a_stored_message_or_from_the_field():
    assert is_out_of_memory(old_event(EventKind.ALLOCATION_EXITED, "web.1 ended: out of memory (exit code 137)"))
    assert not is_out_of_memory(old_event(EventKind.ALLOCATION_EXITED, "web.1 ended: exit code 1: out of memory"))
    assert is_out_of_memory(msgspec.structs.replace(old_event(EventKind.ALLOCATION_EXITED, ""), is_out_of_memory=True))
