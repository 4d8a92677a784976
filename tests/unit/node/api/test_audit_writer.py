"""Audit records written outside the Raft commands: every action, and a bounded sample of denials."""

import pytest
import trio
import trio.testing

from consensus.state.commands import RecordAuditEvent
from node.api.audit_writer import KINDS_MAX, WAITING_MAX, WINDOW_S, AuditedAction, AuditTrail, RejectionAggregator
from node.api.caller import Caller
from node.core.clock.real_clock import SystemIds
from orca.errors import ForbiddenError, NotLeaderError, ProposalLostError, UnauthorizedError
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.units import Instant, WallMs

CI = Caller(actor="token:ci", origin="tcp:10.0.0.9:1", role=ApiRole.VIEWER)
NO = ForbiddenError("no")


class VirtualClock:
    """Trio's virtual clock, as the node's."""

    def now(self) -> Instant:
        return Instant(trio.current_time())

    def wall(self) -> WallMs:
        return WallMs(int(trio.current_time() * 1000))


class Log:
    """Takes commands, or fails as it is told to."""

    def __init__(self) -> None:
        self.commands: list[RecordAuditEvent] = []
        self.failures: list[Exception] = []

    async def propose(self, command: RecordAuditEvent) -> None:
        await trio.lowlevel.checkpoint()
        if self.failures:
            raise self.failures.pop(0)
        self.commands.append(command)


def record(actor: str = "token:ci", port: int = 1, action: str = "put_services") -> AuditedAction:
    author = Author(actor=actor, origin=f"tcp:10.0.0.9:{port}")
    return AuditedAction(author=author, at_ms=0, action=action, subject="shop/web", result="forbidden")


def test_first_denial_of_a_kind_is_recorded_and_repeats_are_counted() -> None:
    ledger = RejectionAggregator()
    assert ledger.add(record(), Instant(0.0)) == record()
    for port in range(2, 1002):  # the same place, whatever port it calls from
        assert ledger.add(record(port=port), Instant(1.0)) is None
    assert ledger.collect(Instant(WINDOW_S - 1)) == []
    (told,) = ledger.collect(Instant(WINDOW_S))
    assert told.count == 1000
    assert ledger.collect(Instant(WINDOW_S * 2)) == []
    assert len(ledger) == 0
    assert ledger.add(record(), Instant(WINDOW_S * 3)) == record()


def test_flood_of_many_kinds_costs_a_few_lines_a_minute() -> None:
    ledger = RejectionAggregator()
    told = [ledger.add(record(actor=f"token:{number}"), Instant(0.0)) for number in range(10_000)]
    assert sum(one is not None for one in told) == KINDS_MAX
    assert len(ledger) == KINDS_MAX
    (rest,) = ledger.collect(Instant(WINDOW_S))
    assert (rest.count, rest.action) == (10_000 - KINDS_MAX, "various")


@pytest.fixture
async def log() -> Log:
    return Log()


@pytest.fixture
async def trail(log: Log, nursery: trio.Nursery) -> AuditTrail:
    made = AuditTrail(VirtualClock(), SystemIds(), log.propose)
    nursery.start_soon(made.run)
    return made


async def test_actions_and_denials_are_logged_with_actor_and_origin(
    trail: AuditTrail, log: Log, autojump_clock: trio.testing.MockClock
) -> None:
    trail.record_action(CI, "exec", "web.1: sh")
    trail.record_rejection(CI, "put_services", "shop/web", NO)
    for _ in range(5):
        trail.record_rejection(CI, "put_services", "shop/web", NO)
    await trio.sleep(1)
    assert [(one.actor, one.origin, one.action, one.result, one.message) for one in log.commands] == [
        ("token:ci", "tcp:10.0.0.9:1", "exec", "ok", ""),
        ("token:ci", "tcp:10.0.0.9:1", "put_services", "forbidden", "no"),
    ]
    await trio.sleep(WINDOW_S * 1.5)
    assert [one.count for one in log.commands] == [1, 1, 5]
    assert log.commands[2].at_ms == log.commands[1].at_ms, "merged denials have the time at which they happened"


async def test_audit_waits_for_a_leader_and_records_nothing_twice(
    trail: AuditTrail, log: Log, autojump_clock: trio.testing.MockClock
) -> None:
    log.failures += [NotLeaderError("nobody leads")] * 5
    trail.record_action(CI, "exec", "a")
    trail.record_action(CI, "exec", "b")
    await trio.sleep(60)
    assert [one.subject for one in log.commands] == ["a", "b"]
    log.failures.append(ProposalLostError("perhaps"))
    trail.record_action(CI, "exec", "c")
    await trio.sleep(60)
    assert [one.subject for one in log.commands] == ["a", "b"]


async def test_audit_queue_is_bounded_and_drops_are_counted(
    trail: AuditTrail, log: Log, autojump_clock: trio.testing.MockClock
) -> None:
    log.failures += [NotLeaderError("nobody leads")]
    for number in range(WAITING_MAX + 3):
        trail.record_action(CI, "exec", str(number))
    assert trail.dropped == 3
    await trio.sleep(60)
    assert [one.subject for one in log.commands] == [str(number) for number in range(3, WAITING_MAX + 3)]


async def test_untrusted_text_is_truncated_before_logging(
    trail: AuditTrail, log: Log, autojump_clock: trio.testing.MockClock
) -> None:
    stranger = Caller(actor="", origin="tcp:" + "x" * 9_000, role=None)
    trail.record_rejection(stranger, "put_services", "y" * 9_000, UnauthorizedError("z" * 9_000))
    await trio.sleep(1)
    (command,) = log.commands
    assert max(map(len, (command.origin, command.subject, command.message))) <= 255
