"""The state machine that makes one server follow its group. No I/O; shared with the simulator."""

import math
from typing import Final

import msgspec
from msgspec.structs import replace

from consensus.postgres.failover import PATIENCE_MS, Reports, is_switching_over, primary_report
from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.state.queries.replicated_data.postgres_deploy_checks import MAJOR_MIN
from node.app_data.postgres.maintenance import Maintenance, has_other_configuration
from node.app_data.postgres.primary_watch import PROBE_S_MAX, PrimaryWatch
from node.app_data.postgres.protocol import (
    Action,
    Chore,
    Contact,
    Observation,
    Request,
    Settings,
    names_setting,
    standby_name,
)
from node.app_data.postgres.server_health import ServerHealth
from node.app_data.postgres.startup_check import StartupCheck
from orca.model.ids import NodeId
from orca.model.postgres import (
    MemberFault,
    PostgresReport,
    PostgresRole,
    PrimaryState,
    WalPosition,
    describe_major_change,
)

RETRY_S: Final = 5.0
STOP_S: Final = 90.0
STALL_S: Final = 30.0
"""A standby that reaches the primary but gets no WAL for this long needs a new copy."""
GRACE_S: Final = 20.0
"""A standby stays ready this long without streaming, so that it can be promoted without another health check."""
CONFIGURATION_S: Final = 4.0
"""The longest that a start or a switchover waits for the primary's configuration files to reach a standby."""
_RETRY_S_OF: Final = {Action.PROMOTE: 1.0, Action.ADOPT: 30.0}
_LAGS_MAX: Final = 16
_NOBODY: Final = ("orca_nobody",)
_COPYING: Final = frozenset({Action.CLONE, Action.REWIND})


class Surroundings(msgspec.Struct, frozen=True, kw_only=True):
    """What a node knows about the other members. `upstream` is the primary's address, if it is known.

    `is_current` means that the daemon has caught up with the cluster since it started.
    """

    upstream: str = ""
    peers: Reports = {}
    is_current: bool = False


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    """What to publish, and what to do next. `waiting` says why it is not ready.

    `upstream` and `required_wal` are for the chores. The next observation is due within `pause_s`.
    """

    report: PostgresReport
    request: Request | None = None
    chores: tuple[Chore, ...] = ()
    upstream: str = ""
    required_wal: WalPosition | None = None
    waiting: str = ""
    is_blind: bool = False
    """Nothing is known, so the replica stays as ready as it was."""
    is_settled: bool = False
    pause_s: float = PROBE_S_MAX


class Member:
    """The member on `node`, for as long as its container and this daemon run."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._health = ServerHealth()
        self._maintenance = Maintenance()
        self._epoch = 0
        self._upstream = ""
        self._watch = PrimaryWatch(-math.inf)
        self._startup = StartupCheck()
        self._version = (0, -math.inf)
        self._barrier: tuple[int, int] | None = None
        self._confirmed = 0
        self._checkpointed = 0
        self._may_skip_standbys = True
        self._started_at: dict[Action, float] = {}
        self._streamed_at = -math.inf
        self._busy_at: float | None = None
        self._stopped_at: float | None = None
        self._stall: tuple[object, float] | None = None
        self._stalled_copy: tuple[str, int] | None = None
        self._was_followed = False
        self._has_started = False

    def step(self, group: PostgresGroup, seen: Observation, around: Surroundings, now: float) -> Decision:
        """Decide on an observation."""
        self._take_in(group, seen, around, now)
        refusal = _refusal(group, seen)
        is_ahead = seen.version in range(*group.lost_versions)
        settings = self._settings(group)
        request, chores = None, []
        if is_ahead and not refusal and seen.version <= group.version:
            request = Request(Action.STOP, seen.version) if seen.running and not seen.is_stopping else None
        elif not refusal and seen.version <= group.version:
            chores = self._chores(group, seen, around, now)
            if (action := self._choose(group, seen, settings, around, now)) is not None:
                self._started_at[action] = now
                self._has_started |= action is Action.START
                is_known = settings.upstream and (action in _COPYING or _shares_history(group, seen))
                request = Request(action, group.version, settings, group.timeline if is_known else 0)
        self._confirm(group, seen, settings, request)
        waiting = self._waiting(group, seen, now, is_current=around.is_current)
        problem = refusal or self._problem(group, seen, waiting, now, is_ahead=is_ahead)
        report = self._report(group, seen, problem, now)
        is_awaited = bool(group.synchronous) and not report.is_confirmed
        has_role = report.is_streaming or (bool(report.lags) and not is_awaited)
        return Decision(
            report=replace(report, is_refused=bool(refusal) or _has_failed_to_adopt(seen)),
            request=request,
            chores=tuple(chores),
            upstream=self._upstream,
            required_wal=self._startup.required,
            waiting=problem or waiting,
            is_settled=group.phase is GroupPhase.SERVING and has_role and not waiting,
            pause_s=self._watch.interval_s(now),
        )

    def forget_session(self) -> None:
        """Note that the daemon has a new session in the container, so that an earlier checkpoint may not have ended."""
        self._may_skip_standbys, self._checkpointed = True, 0

    def _take_in(self, group: PostgresGroup, seen: Observation, around: Surroundings, now: float) -> None:
        if group.epoch != self._epoch:
            self._epoch, self._upstream, self._watch = group.epoch, "", PrimaryWatch(now)
            self._startup = StartupCheck()
        if group.version != self._version[0]:
            self._version = (group.version, now)
        known = seen.settings.upstream if seen.settings.epoch == group.epoch else ""
        self._upstream = around.upstream or self._upstream or known
        self._stopped_at = None if seen.running else now if self._stopped_at is None else self._stopped_at
        self._health.update(seen, now)
        if self._leads(group) and seen.version <= group.version:
            self._startup.update(group, seen, around.peers, now, around.is_current)
        # A server that has run without synchronous standbys waits for them only once its checkpointer knows of them.
        if group.is_protected or seen.running is None or seen.is_standby_data:
            self._may_skip_standbys = False
        elif not seen.settings.names:
            self._may_skip_standbys = True

    def _leads(self, group: PostgresGroup) -> bool:
        return group.primary == self._node

    def _settings(self, group: PostgresGroup) -> Settings:
        if self._leads(group):
            names = tuple(standby_name(group.epoch, one) for one in sorted(group.synchronous)) or _NOBODY
            return Settings(is_primary=True, epoch=group.epoch, names=() if group.is_asynchronous else names)
        if group.phase in {GroupPhase.ELECTING, GroupPhase.PROMOTING}:
            return Settings(epoch=group.epoch, names=_NOBODY)
        return Settings(epoch=group.epoch, names=_NOBODY, upstream=self._upstream)

    def _source(self, group: PostgresGroup, around: Surroundings) -> PostgresReport | None:
        """Return the report of the primary from which a standby takes its configuration."""
        if not self._upstream or self._leads(group):
            return None
        if group.phase is GroupPhase.STEPPING_DOWN:
            return around.peers.get(group.primary)
        return primary_report(group, around.peers)

    def _chores(self, group: PostgresGroup, seen: Observation, around: Surroundings, now: float) -> list[Chore]:
        source, is_disk_full = self._source(group, around), self._health.is_disk_full
        chores = self._maintenance.chores(group, seen, source, now, is_disk_full=is_disk_full)
        if self._leads(group):
            return [*chores, Chore.VERIFY_WAL] if self._startup.needs_verification(seen) else chores
        is_watching = seen.running is Action.START and seen.is_standby_data and bool(self._upstream)
        if not is_watching or group.phase is GroupPhase.PROMOTING or is_switching_over(group):
            self._watch = PrimaryWatch(now)
            return chores
        report = around.peers.get(group.primary)
        is_away = report is None or report.role is not PostgresRole.PRIMARY
        if self._watch.update(seen, now, is_away=is_away):
            chores.append(Chore.PROBE_PRIMARY)
        return [*chores, Chore.RECONNECT] if self._watch.is_stream_stalled else chores

    def _choose(
        self, group: PostgresGroup, seen: Observation, settings: Settings, around: Surroundings, now: float
    ) -> Action | None:
        if seen.is_stopping:
            limit_s = RETRY_S if self._health.is_hung else STOP_S
            is_overdue = now - self._started_at.setdefault(Action.STOP, now) > limit_s
            return self._paced(Action.KILL, now) if is_overdue else None
        if seen.running in _COPYING:
            return Action.STOP if seen.settings != settings else None
        if seen.running is Action.ADOPT:
            return None
        if self._leads(group):
            action = self._lead(group, seen, around, now)
        else:
            action = self._follow(group, seen, settings, around, now)
        is_outdated = (seen.version, seen.settings) != (group.version, settings)
        return action or (Action.CONFIGURE if is_outdated and seen.copy else None)

    def _lead(self, group: PostgresGroup, seen: Observation, around: Surroundings, now: float) -> Action | None:
        if not (seen.copy or group.primary_copy):
            return self._paced(Action.ADOPT, now) if self._is_directory_ready(seen, now) else None
        if group.phase is GroupPhase.STEPPING_DOWN and self._role(seen) is PostgresRole.PRIMARY:
            return self._step_down(group, seen, around, now)
        if self._must_stop(group, seen, now):
            return Action.STOP if seen.running else None
        if seen.running is None:
            is_outdated = any(report.version > group.version for report in around.peers.values())
            may_start = group.phase is not GroupPhase.ELECTING and not is_outdated
            return Action.START if may_start and self._startup.allows_start(seen, now) else None
        if seen.server is None:
            return None
        if seen.server.in_recovery:
            return self._paced(Action.PROMOTE, now)
        if self._may_skip_standbys and seen.server.names:
            self._may_skip_standbys = False
            return Action.CHECKPOINT
        return Action.STOP if seen.has_raised_limits else None

    def _must_stop(self, group: PostgresGroup, seen: Observation, now: float) -> bool:
        """A fenced primary acknowledges nothing, so it runs on for a while in case the failover is called off."""
        if group.phase is GroupPhase.STEPPING_DOWN or is_switching_over(group) or self._startup.is_behind:
            return True
        is_overdue = group.phase is GroupPhase.ELECTING and now - self._version[1] >= PATIENCE_MS / 1000
        return is_overdue or group.primary_copy not in {"", seen.copy}

    def _step_down(self, group: PostgresGroup, seen: Observation, around: Surroundings, now: float) -> Action | None:
        """Clients are served during the checkpoint, which leaves little for the one at shutdown."""
        if self._checkpointed != group.version:
            self._checkpointed = group.version
            return Action.CHECKPOINT
        if seen.is_checkpointing and self._health.verdict.fault is MemberFault.NONE:
            return None
        digests = {around.peers[node].configuration for node in group.synchronous.values() if node in around.peers}
        is_shared = seen.files and seen.files.version == group.version and digests <= {"", seen.files.configuration}
        return Action.STOP if is_shared or now - self._version[1] >= CONFIGURATION_S else None

    def _follow(
        self, group: PostgresGroup, seen: Observation, settings: Settings, around: Surroundings, now: float
    ) -> Action | None:
        needs_copy = not seen.copy or self._stalled_copy == (seen.copy, group.epoch)
        is_fit = _shares_history(group, seen) and not (needs_copy and settings.upstream)
        if seen.running is None:
            if is_fit:
                return Action.START if self._is_configured(seen, self._source(group, around), now) else None
            may_copy = settings.upstream and group.phase is GroupPhase.SERVING and self._is_directory_ready(seen, now)
            return self._paced(Action.CLONE if needs_copy else Action.REWIND, now) if may_copy else None
        is_hung = self._health.is_hung and not seen.is_disk_slow
        if not is_fit or is_hung or (seen.server is not None and seen.server.is_paused):
            return Action.STOP
        if settings.upstream:
            self._watch_progress(group, seen, now)
        return None

    def _is_directory_ready(self, seen: Observation, now: float) -> bool:
        """Leave a moment for an empty directory to be given to the server's user."""
        return bool(seen.data_major) or self._stopped_s(now) >= 0.3

    def _is_configured(self, seen: Observation, source: PostgresReport | None, now: float) -> bool:
        """Some settings take effect only at a start, and a wrong one that was since corrected prevents it."""
        if source is None or self._stopped_s(now) >= CONFIGURATION_S:
            return True
        return seen.files is not None and not has_other_configuration(seen, source)

    def _stopped_s(self, now: float) -> float:
        return 0.0 if self._stopped_at is None else now - self._stopped_at

    def _watch_progress(self, group: PostgresGroup, seen: Observation, now: float) -> None:
        """The primary keeps a limited amount of WAL, so a standby can fall too far behind."""
        if seen.contact is Contact.PENDING:
            return
        mark = (seen.copy, seen.settings, seen.position, seen.progress)
        is_streaming = seen.server is not None and seen.server.is_streaming
        if is_streaming or self._health.is_disk_full or not (seen.position or seen.progress):
            self._stall = None
            return
        if self._stall is None or self._stall[0] != mark or not self._watch.accepts_commits:
            self._stall = (mark, now)
        if now - self._stall[1] >= STALL_S:
            self._stalled_copy, self._stall = (seen.copy, group.epoch), None

    def _paced(self, action: Action, now: float) -> Action | None:
        return action if now - self._started_at.get(action, -math.inf) >= _RETRY_S_OF.get(action, RETRY_S) else None

    def _confirm(self, group: PostgresGroup, seen: Observation, settings: Settings, request: Request | None) -> None:
        """Note where the WAL ends once only the synchronous copies count, then wait for one of them to get there."""
        server, names = seen.server, settings.names
        if server is None or server.in_recovery or seen.position is None:
            return
        if seen.is_checkpointing or self._may_skip_standbys or request is not None:
            return
        if seen.version != group.version or server.names != names_setting(names):
            return
        if any(one.is_counted and one.name not in names for one in server.senders):
            return
        if self._barrier is None or self._barrier[0] != group.version:
            self._barrier = (group.version, seen.position.lsn)
        if any(one.name in names and one.is_streaming and one.flushed >= self._barrier[1] for one in server.senders):
            self._confirmed = group.version

    def _role(self, seen: Observation) -> PostgresRole:
        """A server keeps its role while it does not respond, unless it is known to be down."""
        if seen.running is None:
            return PostgresRole.STOPPED
        if seen.running in _COPYING:
            return PostgresRole.COPYING
        if seen.running is not Action.START or seen.is_stopping or seen.contact is Contact.DOWN:
            return PostgresRole.STARTING
        server = self._health.server
        if server is None and self._has_started:
            return PostgresRole.STARTING
        if seen.is_standby_data if server is None else server.in_recovery:
            return PostgresRole.STANDBY
        return PostgresRole.STARTING if seen.has_raised_limits else PostgresRole.PRIMARY

    def _waiting(self, group: PostgresGroup, seen: Observation, now: float, *, is_current: bool) -> str:
        server, role = self._health.server, self._role(seen)
        if role is PostgresRole.COPYING:
            return "copying the primary's data"
        if role is PostgresRole.STOPPED and group.phase in {GroupPhase.STEPPING_DOWN, GroupPhase.ELECTING}:
            return "stopped for a change of primary"
        if role is PostgresRole.STOPPED and not (self._leads(group) or _shares_history(group, seen)):
            return "waiting for the primary"
        if role is PostgresRole.STOPPED and self._leads(group) and not is_current:
            return "waiting to learn whether it is still the primary"
        if role in {PostgresRole.STOPPED, PostgresRole.STARTING}:
            return "waiting for Postgres to respond"
        if role is PostgresRole.STANDBY:
            self._streamed_at = now if server is not None and server.is_streaming else self._streamed_at
            return "" if now - self._streamed_at < GRACE_S else "not streaming from the primary"
        # After a reboot the stored state may name a primary that has been replaced. Standbys follow only the real one.
        self._was_followed |= server is not None and any(one.is_counted for one in server.senders)
        is_real = self._leads(group) and (is_current or self._was_followed or not self._has_started)
        return "" if is_real else "waiting to learn whether it is still the primary"

    def _problem(self, group: PostgresGroup, seen: Observation, waiting: str, now: float, *, is_ahead: bool) -> str:
        """Return what keeps it from getting ready by waiting."""
        is_working = self._role(seen) in {PostgresRole.COPYING, PostgresRole.STARTING}
        if self._busy_at is None or is_working or not waiting:
            self._busy_at = now
        if is_ahead:
            return "it may have commits that the recovered quorum does not know of, so it is left as it is"
        if self._leads(group) and group.primary_copy not in {"", seen.copy}:
            return "its data is gone"
        if self._startup.is_behind:
            return "it lacks commits that a standby has; was its disk restored from a snapshot?"
        overdue = waiting if now - self._busy_at > 2 * STALL_S else ""
        return waiting and (seen.failure or self._health.verdict.reason or overdue)

    def _report(self, group: PostgresGroup, seen: Observation, problem: str, now: float) -> PostgresReport:
        health, role = self._health, self._role(seen)
        server, position, fault = health.server, health.position, health.verdict.fault
        prefix, lags = standby_name(group.epoch, ""), {}
        if position is not None and role is PostgresRole.PRIMARY:
            streaming = [one for one in health.working_senders(now) if one.name.startswith(prefix)]
            for sender in sorted(streaming, key=lambda sender: sender.flushed)[-_LAGS_MAX:]:
                lags[sender.name[len(prefix) :]] = max(0, position.lsn - sender.flushed)
        if server is None and role is PostgresRole.PRIMARY and fault is MemberFault.NONE:
            fault = MemberFault.UNSEEN  # it has not responded to this daemon yet
        if server is None and role is PostgresRole.PRIMARY and group.phase is GroupPhase.PROMOTING:
            role = PostgresRole.STARTING  # the group needs its timeline
        if self._startup.is_behind:
            fault = MemberFault.FAILED
        is_streaming = server is not None and server.is_streaming
        is_cut_off = role is PostgresRole.STANDBY and not (is_streaming and self._watch.state is PrimaryState.WORKS)
        return PostgresReport(
            group=group.id,
            version=seen.version,
            role=role,
            copy="" if self._startup.is_behind else seen.copy,
            major=seen.major,
            timeline=position.timeline if position is not None else 0,
            is_streaming=is_streaming,
            final=seen.position if group.phase is GroupPhase.ELECTING and _is_fenced(seen) else None,
            lags=lags,
            is_confirmed=self._confirmed == seen.version != 0,
            problem=problem or health.verdict.reason,
            fault=fault,
            has_reserve=fault is MemberFault.DISK_FULL and seen.files is not None and seen.files.has_reserve,
            primary=self._watch.state,
            is_starved=self._watch.is_starved,
            position=position if is_cut_off else None,
            lacks_standbys=self._leads(group) and self._startup.lacks_standbys(seen, now),
            configuration=seen.files.configuration if seen.files is not None and seen.copy else "",
            unreplicated=_unreplicated(seen, server.slots) if server is not None and not server.in_recovery else (),
        )


def unseen(group: PostgresGroup, last: Decision | None, error: str) -> Decision:
    """Return what to publish while the supervisor does not respond. A server that was ready keeps its traffic."""
    problem = f"Orca cannot query it: its supervisor does not respond: {error}"
    if last is None:
        return Decision(report=PostgresReport(group=group.id, problem=problem, fault=MemberFault.UNSEEN), is_blind=True)
    report = replace(last.report, primary=PrimaryState.UNKNOWN)
    if report.fault in {MemberFault.NONE, MemberFault.UNSEEN}:
        report = replace(report, problem=problem, fault=MemberFault.UNSEEN)
    return Decision(report=report, waiting=last.waiting and problem, is_blind=not last.waiting)


def _is_fenced(seen: Observation) -> bool:
    server = seen.server
    return server is not None and server.is_idle and not (server.has_upstream or seen.settings.upstream)


def _shares_history(group: PostgresGroup, seen: Observation) -> bool:
    """Return whether a standby has no WAL that the primary lacks. Any other data has to be rewound first."""
    is_known = seen.timeline == group.timeline or seen.copy in group.guarantors
    return bool(seen.copy) and seen.is_standby_data and is_known


def _unreplicated(seen: Observation, slots: int) -> tuple[str, ...]:
    present = {"unlogged tables": seen.files is not None and seen.files.has_unlogged_tables, "replication slots": slots}
    return tuple(name for name, is_present in present.items() if is_present)


def _has_failed_to_adopt(seen: Observation) -> bool:
    return seen.running is None and seen.failure.startswith(f"{Action.ADOPT.value} failed")


def _refusal(group: PostgresGroup, seen: Observation) -> str:
    if seen.refusal:
        return seen.refusal
    if (present := group.major or seen.data_major) not in {0, seen.major}:
        return describe_major_change(present, seen.major)
    return f"replication needs Postgres {MAJOR_MIN} or later, not {seen.major}" if seen.major < MAJOR_MIN else ""
