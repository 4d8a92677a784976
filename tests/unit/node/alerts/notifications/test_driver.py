"""The notifier on trio: the leader sends, records deliveries and retries failures.

Alerts are worked out in a thread, which a virtual clock does not wait for: tests wait for looks and messages.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import msgspec
import trio
import trio.testing

from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command, EncryptedEntry, PutChannel, PutDataKey, PutSecrets, SettleNotifications
from consensus.state.handlers.alerts.notifications import CLAIM_MS
from consensus.state.records.alerts import NotificationClaim, notification_key
from node.alerts.ask.periods import DAY_MS, HOUR_MS
from node.alerts.notifications.daily_summaries import INTERVAL_S, DailySummaries
from node.alerts.notifications.driver import Notifier
from node.alerts.notifications.quorum_loss_reporter_election import HANDOVER_S, QUORUM_ALERT, reporters
from node.alerts.notifications.templates import Message
from node.alerts.notifier_data_access import NodeAdapter
from node.alerts.summaries.alert_facts import overview_of
from node.core.tasks.wakeup import Wakeup
from node.services.updates.announcements import announcements
from orca.errors import NotAvailableError, NotDeliveredError
from orca.model.alerts.views import AlertProse, Overview
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ChannelName, NodeId, RequestId, SecretId, ServiceId
from orca.model.nodes.members import MemberState, MemberView
from orca.model.nodes.quorum import QuorumMember, QuorumReply, QuorumRole
from orca.model.units import Instant, WallMs
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.update_records import put_update
from tests.support.node.api.fake_node import FakeControl
from tests.support.node.scheduling import Admitted
from tests.unit.node.alerts.test_rule_engine import History

FAILED = "rollout-failed:default/web"
OPS = ChannelName("ops")
NODE = NodeId("n-a")


class Timed(Admitted):
    """At the time of its world."""

    def __init__(self, wall: Callable[[], WallMs]) -> None:
        super().__init__()
        self._wall = wall

    def wall(self) -> WallMs:
        return self._wall()


class World:
    """A leader, what it decides in, and whom it tells. Time is trio's, so that a mock clock makes it."""

    def __init__(self) -> None:
        self.admitted = Timed(self.wall)
        self.is_leader = True
        self.refuses: Exception | None = None
        self.refuses_kind: type[Command] | None = None
        self.fails = 0
        self.lost: QuorumReply | None = None
        self.sent: list[Message] = []
        self.noted: list[EventKind] = []
        self.news = Wakeup()
        self.is_ready = True
        self.is_blind = False
        self.history = History()
        self.looks = 0
        self.summary_text = ""
        self.is_model_busy = False
        self.changed = Wakeup()
        stamp: dict[str, Any] = {"at_ms": WallMs(self.admitted.at_ms), "actor": "ann"}
        secret = EncryptedEntry(secret=SecretId("/notify.ops"), key_version=1, ciphertext=b"x" * 40)
        for command in (
            PutDataKey(version=1, wrapped={NODE: b"w"}, request_id=RequestId("a"), **stamp),
            PutSecrets(entries=(secret,), request_id=RequestId("b"), **stamp),
            PutChannel(channel=OPS, secret=secret.secret, request_id=RequestId("c"), **stamp),
        ):
            assert not self.admitted.apply(command).error

    # as a replica

    @property
    def state(self) -> ClusterState:
        return self.admitted.state

    async def propose(self, command: Command) -> Outcome:
        await trio.lowlevel.checkpoint()
        if self.refuses is not None:
            raise self.refuses
        if self.refuses_kind is not None and isinstance(command, self.refuses_kind):
            raise NotAvailableError("no quorum")
        return self.admitted.apply(msgspec.structs.replace(command, at_ms=self.wall()))

    # as a clock

    def now(self) -> Instant:
        return Instant(trio.current_time() - self.started)

    def wall(self) -> WallMs:
        return WallMs(1_000_000 + round((self.earlier_s + self.now()) * 1000))

    # as a feed and its surroundings

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        self.looks += 1
        return tuple(self.history.events)

    async def run(self) -> None:
        await trio.sleep_forever()

    def open_feed(self) -> World:
        return self

    def members(self) -> tuple[MemberView, ...]:
        return ()

    def lost_quorum(self) -> QuorumReply | None:
        return self.lost

    def address(self, secret: SecretId) -> str:
        return f"address of {secret}"

    def announcements(self):
        return announcements(self.state)

    def redact(self, project, text):
        return text.replace("hunter2", "***")

    def cluster_name(self) -> str:
        return "home"

    async def send(self, address: str, message: Message) -> None:
        assert address == "address of /notify.ops"
        await trio.sleep(1)
        if self.fails:
            self.fails -= 1
            raise NotDeliveredError("nobody is there")
        self.sent.append(message)

    def overview(self, alerts):
        if not self.summary_text:
            return overview_of(alerts)  # no model is installed
        prose = None if self.is_model_busy else AlertProse(text=self.summary_text, model="fake")
        return msgspec.structs.replace(overview_of(alerts), prose=prose, is_pending=self.is_model_busy)

    async def diagnose(self, alerts, events, project):
        return tuple(alerts)

    def record(self, kind: EventKind, message: str, severity: Severity) -> None:
        assert OPS in message
        assert severity
        self.noted.append(kind)

    # what a test does

    started = 0.0
    earlier_s = 0.0

    def upgrade(self) -> None:
        self.state.schema = 6
        self.state.nodes.update(
            {key: msgspec.structs.replace(node, schema=6) for key, node in self.state.nodes.items()}
        )

    def fail(self, *services: str) -> None:
        """A rollout of each fails, just now. Of all rules this one ends by no time."""
        for service in services or ("web",):
            self.history.tell(self.wall() / 1000, EventKind.ROLLOUT_FAILED, service=ServiceId(f"default/{service}"))
        self.news.notify()

    async def until(self, holds: Callable[[], bool]) -> None:
        with trio.fail_after(1_000_000):
            while not holds():  # noqa: ASYNC110 - time is what makes it hold
                await trio.sleep(0.5)

    async def look(self, times: int = 20) -> None:
        """Let so many looks happen, and what they lead to."""
        enough = self.looks + times
        await self.until(lambda: self.looks > enough)

    @property
    def titles(self) -> list[str]:
        return [one.title.removeprefix("[orca home] ") for one in self.sent]

    @property
    def firing(self) -> list[str]:
        return [one.alert for one in self.state.notices.values() if one.told is not None and one.claim is None]


@contextmanager
def notifying(world: World, nursery: trio.Nursery) -> Iterator[None]:
    world.started = trio.current_time()
    notifier = Notifier(
        NODE,
        world,
        random.Random(1),
        world,
        world.admitted.alerts,
        world,
        changed=world.changed,
    )
    nursery.start_soon(notifier.run)
    yield
    nursery.cancel_scope.cancel()


async def test_alert_is_notified_recorded_and_notified_as_resolved(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    with notifying(world, nursery):
        await world.look()
        assert world.sent == []
        world.fail()
        await world.until(lambda: world.firing == [FAILED])
        assert world.titles == [f"error: {FAILED}"]
        await world.look()
        assert len(world.sent) == 1, "it is told once"
        world.history.tell(world.wall() / 1000, EventKind.SERVICE_REMOVED)
        world.news.notify()
        await world.until(lambda: not world.state.notices)
        assert world.titles[1:] == [f"resolved: {FAILED}"]


async def test_only_the_leader_notifies_and_its_successor_repeats_nothing(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    world.is_leader = False
    with notifying(world, nursery):
        world.fail()
        await trio.sleep(120)
        assert (world.sent, world.looks) == ([], 0)
        world.is_leader = True
        world.fail()
        world.changed.notify()
        await world.until(lambda: world.firing == [FAILED])
        for leads in (False, True):
            world.is_leader = leads
            world.changed.notify()
            await trio.sleep(30)
        world.fail()
        await world.look()
        assert len(world.sent) == 1


async def test_failed_delivery_is_retried_and_logged_once(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    world.fails = 3
    with notifying(world, nursery):
        world.fail()
        await world.until(lambda: len(world.firing) == 1)
        assert world.titles == [f"error: {FAILED}"]
        assert world.noted == [EventKind.NOTIFY_FAILED, EventKind.NOTIFY_RESTORED]


async def test_nothing_is_sent_without_a_claim(nursery: trio.Nursery, autojump_clock: trio.testing.MockClock) -> None:
    world = World()
    world.refuses = NotAvailableError("no quorum")
    with notifying(world, nursery):
        world.fail()
        await world.look()
        assert world.sent == []
        world.refuses = None
        await world.until(lambda: len(world.firing) == 1)
        assert len(world.sent) == 1


async def test_delivered_message_is_not_resent_if_recording_it_fails(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    world.refuses_kind = SettleNotifications
    with notifying(world, nursery):
        world.fail()
        await world.until(lambda: len(world.sent) == 1)
        await world.look(40)
        assert len(world.sent) == 1
        assert world.firing == []
        world.is_leader = False
        world.refuses_kind = None
        world.changed.notify()
        await world.until(lambda: not world.is_leader)
        world.is_leader = True
        world.changed.notify()
        await world.until(lambda: world.firing == [FAILED])
        assert len(world.sent) == 1


async def test_unconfirmed_notification_is_resent_after_a_minute_with_the_same_id(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    with notifying(world, nursery):
        world.fail()
        await world.until(lambda: world.firing == [FAILED])
        (first,) = world.sent
        # As if another had claimed it, sent it and died.
        (record,) = world.state.notices.values()
        assert record.told is not None
        claim = NotificationClaim(node=NodeId("n-b"), at_ms=world.wall(), state=record.told)
        key = notification_key(OPS, FAILED)
        world.state.notices[key] = msgspec.structs.replace(record, told=None, claim=claim)
        world.news.notify()
        await world.until(lambda: len(world.sent) == 2)
        assert world.sent[1].identity == first.identity
        assert world.wall() >= claim.at_ms + CLAIM_MS
        await world.until(lambda: world.firing == [FAILED])


async def test_alert_burst_is_batched_into_few_messages(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    with notifying(world, nursery):
        world.fail()
        await world.until(lambda: len(world.firing) == 1)
        world.fail(*(f"s{number}" for number in range(1000)))
        await world.until(lambda: len(world.firing) == 1001)
        assert world.titles == [f"error: {FAILED}", "500 alerts", "500 alerts"]
        assert notification_key(OPS, "rollout-failed:default/s7") in world.state.notices


async def test_summary_of_the_model_follows_once_and_is_labelled(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    world.summary_text = "The rollout of web has failed."
    world.is_model_busy = True
    with notifying(world, nursery):
        world.fail()
        await world.until(lambda: len(world.firing) == 1)
        await world.look()
        assert world.titles == [f"error: {FAILED}"], "the notification does not wait for the model"

        world.is_model_busy = False
        await world.until(lambda: len(world.sent) == 2)
        await world.look()
        assert world.titles[1:] == ["summary"]
        assert world.summary_text in world.sent[1].body
        assert "fake" in world.sent[1].body

        world.summary_text = ""
        world.fail("api")
        await world.until(lambda: len(world.firing) == 2)
        await world.look(40)
        assert len(world.sent) == 3


def without_quorum(states: dict[NodeId, MemberState]) -> QuorumReply:
    members = (QuorumMember(id=node, name=node, role=QuorumRole.VOTER, state=one) for node, one in states.items())
    return QuorumReply(
        observation=FakeControl().observation(),
        term=7,
        epoch=0,
        leader=None,
        commit_index=1,
        applied_index=1,
        wanted=5,
        voters_alive=1,
        has_quorum=False,
        members=tuple(members),
    )


async def test_survivors_agree_on_one_notifier() -> None:
    record = next(iter(World().state.nodes.values()))
    dead, stranger, first, second = (NodeId(f"n-{one}") for one in range(4))
    quorum = without_quorum({**dict.fromkeys((second, first, stranger), MemberState.ALIVE), dead: MemberState.FAILED})
    assert reporters(quorum, dict.fromkeys((dead, first, second), record)) == (first, second)


async def test_survivor_notifies_quorum_loss_and_the_next_leader_does_not_repeat_it(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    world = World()
    world.is_leader, world.refuses, world.fails = False, NotAvailableError("no quorum"), 1
    world.lost = without_quorum({NODE: MemberState.ALIVE})
    world.history.events.append(
        NodeEvent(
            sequence=1,
            at_ms=WallMs(5),
            node=NODE,
            kind=EventKind.FIGURE_EXCEEDED,
            message="too few",
            severity=Severity.ERROR,
            figure="voters_to_spare",
        )
    )
    with notifying(world, nursery):
        await world.until(lambda: bool(world.sent))
        await trio.sleep(HANDOVER_S)
        world.is_leader, world.refuses, world.lost = True, None, None
        await world.until(lambda: world.firing == [QUORUM_ALERT])
        await world.look()
        assert [one.identity for one in world.sent] == [f"{QUORUM_ALERT}/5/firing/error/7"]
        lost = world.history.events[0]
        world.history.events.append(msgspec.structs.replace(lost, sequence=2, kind=EventKind.FIGURE_SETTLED))
        await world.until(lambda: not world.state.notices)
        assert world.titles[1:] == [f"resolved: {QUORUM_ALERT}"]


async def test_survivor_keeps_notifying_without_a_quorum(nursery, autojump_clock):
    world = World()
    world.is_leader, world.refuses = False, NotAvailableError("no quorum")
    world.lost = without_quorum({NODE: MemberState.ALIVE})
    with notifying(world, nursery):
        for count, name in enumerate(("web", "api"), 1):
            world.fail(name)
            await world.until(lambda count=count: len(world.sent) == count)
        world.history.tell(world.wall() / 1000, EventKind.SERVICE_REMOVED)
        await world.until(lambda: len(world.sent) == 3)
        await world.look()
        world.is_leader, world.refuses, world.lost = True, None, None
        await world.until(lambda: world.firing == ["rollout-failed:default/api"])
        await world.look()
        assert world.titles == [f"error: {FAILED}", "error: rollout-failed:default/api", f"resolved: {FAILED}"]


def test_second_of_two_nodes_notices_that_its_last_leader_is_lost():
    def lost_quorum(group):
        quorum = SimpleNamespace(failure_tolerance=lambda: None, describe=lambda _: group)
        return NodeAdapter.lost_quorum(SimpleNamespace(quorum=quorum, reader=FakeControl(), has_leader=lambda: True))

    group = without_quorum({NODE: MemberState.FAILED})
    assert lost_quorum(group) == group
    assert lost_quorum(msgspec.structs.replace(group, has_quorum=True)) is None


async def test_end_of_an_update_is_announced_once_and_later_forgotten_in_silence(autojump_clock) -> None:
    world = World()
    world.upgrade()
    ended_at_ms = max(world.wall(), world.state.channels[OPS].created_at_ms)
    put_update(world.state, "shop", UpdatePhase.UNDONE, failure="hunter2 is wrong", phase_at_ms=ended_at_ms)
    for _leader in range(2):
        async with trio.open_nursery() as nursery:
            with notifying(world, nursery):
                await world.look()
    (message,) = world.sent
    outcome, set_aside = message.body.splitlines()
    assert outcome == "shop: the update failed and was undone: *** is wrong."
    assert "`orca restore shop --list`" in set_aside

    async with trio.open_nursery() as nursery:
        with notifying(world, nursery):
            autojump_clock.jump(3 * 86_400)
            await world.look()
    assert not world.state.notices
    assert world.titles == ["update of shop: undone"]


async def test_daily_summary_is_sent_once_a_day_whoever_leads(autojump_clock) -> None:
    world = World()
    world.upgrade()
    channel = world.state.channels[OPS]
    world.state.channels[OPS] = msgspec.structs.replace(channel, daily_at="08:00", time_zone="Asia/Tokyo")
    periods = []

    async def read(_caller, _route, *, since_ms, utc_offset_s, prose):
        periods.append((since_ms, utc_offset_s, prose))
        overview = Overview(headline="1 incident is recorded.", facts=("web failed at 03:00.",))
        return SimpleNamespace(overview=overview, gaps=())

    async def lead_after(seconds):
        """Start a new leader, which has only the replicated state."""
        daily = DailySummaries(world, world, read)
        world.announcements = lambda: daily.written.values()
        world.earlier_s += world.now() + seconds
        async with trio.open_nursery() as nursery:
            with notifying(world, nursery):
                nursery.start_soon(daily.run)
                await trio.sleep(2 * INTERVAL_S)
                await world.look(3)

    world.started = trio.current_time()
    first_ms = 23 * HOUR_MS  # 08:00 in Tokyo
    await lead_after(22 * 3600)
    assert world.sent == []

    for seconds, count in ((3600, 1), (3600, 1), (24 * 3600, 2)):
        await lead_after(seconds)
        assert world.titles == ["daily summary"] * count
    assert periods == [(first_ms - DAY_MS, 9 * 3600, True), (first_ms, 9 * 3600, True)]
    assert "web failed at 03:00." in world.sent[0].body


async def test_announcement_outlasts_a_failing_channel_and_the_next_update(nursery, autojump_clock) -> None:
    world = World()
    world.upgrade()
    world.fails = 2
    put_update(world.state, "shop", UpdatePhase.DONE, phase_at_ms=world.wall() + 1000)
    with notifying(world, nursery):
        await world.until(lambda: world.fails == 1)
        put_update(world.state, "shop", UpdatePhase.CONTROL, id="u-2")
        await world.look(40)
    assert world.titles == ["update of shop: done"]
