"""Describe each project that fails over: its members, and why it does not serve or is not protected. No I/O."""

from collections.abc import Collection, Iterator
from typing import Final

from msgspec.structs import replace

from consensus.failover.ownership import Evidence, is_pausing, working_owner
from consensus.failover.reports import absent_guarantors, can_fail_over, following_standbys, is_electable
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.controller import gather_evidence
from consensus.scheduler.failover.members import first_owner, standby_obstacles
from consensus.scheduler.failover.obstacles import describe_missing_standby, excluded_volumes, node_names
from consensus.scheduler.failover.owner_health import OwnerHealth
from consensus.scheduler.failover.volumes import FailoverProject, failover_projects
from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import describe_restore
from consensus.state.queries.witnesses import witnesses
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from consensus.state.tables.services import asks_for_failover
from orca.messages.times import format_time
from orca.model.failover.reports import CopyFault, CopyReport, HoldDelay
from orca.model.failover.settings import FailoverSpec
from orca.model.failover.views import FailoverStandbyView, FailoverState, FailoverView, TakeoverView
from orca.model.ids import NodeId, ProjectName

_LAG_MS_MAX: Final = 60_000
_SECOND_COPY_FIX: Final = "Bring the other server back or add one, and run `orca backup now` meanwhile"
_FAULTS: Final = {
    CopyFault.FULL: "its pool is nearly full; free some space on its disk",
    CopyFault.DAMAGED: "its copy is damaged",
    CopyFault.UNAVAILABLE: "its pool cannot be used",
    CopyFault.MISSING: "its data is missing; check that its disk is mounted",
}
_DELAYS: Final = {
    HoldDelay.SLOW: "replication has recently delayed responses, which waited while data was sent to a standby. "
    "Spread out large writes, or give the nodes a faster network or faster disks",
    HoldDelay.TIMED_OUT: "replication has recently failed requests with 504, because no standby received anything "
    "within hold_timeout. Check the standbys, their disks and the network to them",
}
"""These have no figures, because an alert is reported again whenever its text changes."""
_WRONG_PATCH: Final = (
    "patches differed from their snapshot ({}). No data is lost, and each held write now takes a snapshot, which is "
    "slower. This is a fault in Orca: report it with the owner's kernel version"
)


def uses_failover(state: ClusterState) -> bool:
    """Return whether there is anything to describe. This is much cheaper than building a `SchedulingContext`."""
    return bool(state.failover or state.service_table.where(asks_for_failover))


def failover_views(situation: SchedulingContext, only: Collection[str] = ()) -> tuple[FailoverView, ...]:
    """Return the views of all projects that fail over, or `only` of those named. They have no `protection`."""
    projects = failover_projects(situation.state, only or None)
    return tuple(failover_view(situation, name, one) for name, one in projects.items())


def failover_view(situation: SchedulingContext, name: ProjectName, project: FailoverProject) -> FailoverView:
    """Return the view of one project, without its `protection`."""
    group = situation.state.failover.get(name)
    owner = first_owner(situation, project) if group is None else group.owner
    excluded = tuple(excluded_volumes(situation, project, group, owner))
    pooled = frozenset() if group is None else group.volume_ids
    pending = sorted(project.wanted.keys() - pooled - {one.volume for one in excluded})
    view = FailoverView(
        project=name,
        state=FailoverState.PREPARING if pending else FailoverState.UNPROTECTED if excluded else FailoverState.UNNEEDED,
        pending=tuple(pending),
        excluded=excluded,
        services=tuple(spec.id for spec in project.users(pooled | project.wanted.keys())),
        change=f"{', '.join(pending)} will move into the pool" if pending else "",
        is_history_only=not (project.settings or (FailoverSpec() if group is None else group.settings)).fails_over,
    )
    if group is not None:
        view = _GroupStatus(situation, project, group).complete(view)
    return view


class _GroupStatus:
    """Reads one group and the reports of its members."""

    def __init__(self, situation: SchedulingContext, project: FailoverProject, group: FailoverGroup) -> None:
        self._situation, self._project, self._group = situation, project, group
        self._evidence: Evidence = gather_evidence(situation, project, group)
        self._reports, self._name = self._evidence.reports, self._evidence.owner_name
        self._owner = working_owner(group, self._evidence)
        self._following = following_standbys(group, self._reports)
        self._health = OwnerHealth(situation, project, group, self._reports)

    def complete(self, view: FailoverView) -> FailoverView:
        """Add all that depends on the group."""
        group, last = self._group, self._group.takeover
        standbys = tuple(map(self._standby, group.standbys))
        if not group.volumes:
            state, problem = self._state_without_volumes(view)
        else:
            state, problem = self._history_state(view) if view.is_history_only else self._state()
        if state in {FailoverState.PROTECTED, FailoverState.UNPROTECTED, FailoverState.HISTORY} and self._is_ending():
            state, problem = FailoverState.ENDING, ""
        elif state is FailoverState.PROTECTED and (view.pending or view.excluded):
            state = FailoverState.PARTIAL if view.excluded or group.failure else FailoverState.PREPARING
        deletion = group.recent_deletion(self._situation.now_ms)

        own = self._reports.get(group.owner)
        delay = HoldDelay.NONE if own is None else own.delay
        can_confirm = view.is_history_only or not group.volumes or self._can_confirm()
        return replace(
            view,
            state=state,
            deleted_at_ms=None if deletion is None else deletion.at_ms,
            history_until_ms=None if deletion is None else deletion.until_ms,
            restore=describe_restore(self._situation.state, group.project),
            owner=group.owner,
            owner_name=self._name,
            has_owner_failed=self._has_owner_failed(),
            epoch=group.epoch,
            alone_since_ms=group.alone_since_ms,
            witness_names=self._witness_names(),
            standbys=standbys,
            volumes=tuple(sorted(group.volume_ids)),
            can_fail_over=bool(group.volumes) and not view.is_history_only and can_fail_over(group, self._reports),
            can_confirm=can_confirm,
            snapshot_every_s=group.settings.snapshot_every_s,
            daily_write_bytes=0 if own is None else own.daily_write_bytes,
            is_wear_limited=own is not None and own.is_wear_limited,
            distrusts_patches=own is not None and own.distrusts_patches,
            delay=delay,
            delay_problem=_describe_delay(delay, state) if can_confirm else "",
            successor=group.successor,
            change=self._change()
            or view.change
            or ("making the first copy" if state is FailoverState.PREPARING else ""),
            problem=problem,
            failure=group.failure,
            warnings=tuple(text for text in self._warnings(view, standbys) if text not in problem),
            takeover=last
            and TakeoverView(
                at_ms=last.at_ms,
                source=last.source_name,
                is_planned=last.is_planned,
                is_forced=last.is_forced,
                data_at_ms=last.data_at_ms,
                failed_at_ms=last.failed_at_ms,
            ),
        )

    def _witness_names(self) -> tuple[str, ...]:
        state = self._situation.state
        return tuple(state.nodes[node].name for node in witnesses(state)) if self._evidence.has_witness else ()

    def _is_ending(self) -> bool:
        return bool(self._project.specs) and self._project.settings is None

    def _has_owner_failed(self) -> bool:
        """An owner that has its data under a new mount has not failed: it is elected again by itself."""
        own = self._reports.get(self._group.owner)
        is_usable = own is not None and own.fault not in {CopyFault.UNAVAILABLE, CopyFault.MISSING}
        return not is_usable or self._evidence.owner_failed_at_ms is not None

    def _can_confirm(self) -> bool:
        group, owner = self._group, self._owner
        if owner is None or group.phase is FailoverPhase.ELECTING or (owner.problem and owner.fault is CopyFault.NONE):
            return False
        if self._health.reason_to_stay():
            return False
        return group.is_asynchronous or any(node in self._following for node in group.synchronous)

    def _state_without_volumes(self, view: FailoverView) -> tuple[FailoverState, str]:
        site = self._situation.places.sites.get(self._group.owner)
        if view.pending and site is not None and site.facts.pool is not None and site.facts.pool.problem:
            return FailoverState.UNPROTECTED, f"it has no pool ({self._name}: {site.facts.pool.problem})"
        is_stuck = view.state is FailoverState.PREPARING and bool(self._group.failure)
        return FailoverState.UNPROTECTED if is_stuck else view.state, ""

    def _history_state(self, view: FailoverView) -> tuple[FailoverState, str]:
        """The loss of the owner's node is reported for its services, as it is with plain volumes."""
        group, own = self._group, self._reports.get(self._group.owner)
        if own is not None and own.fault in {CopyFault.UNAVAILABLE, CopyFault.MISSING}:
            return FailoverState.DOWN, f"on {self._name}, {_describe_fault(own)}"
        if group.is_switching_over:
            return FailoverState.SWITCHING, ""
        return FailoverState.PREPARING if view.pending and not group.failure else FailoverState.HISTORY, ""

    def _state(self) -> tuple[FailoverState, str]:
        group = self._group
        if group.is_switching_over and not self._has_owner_failed():
            return FailoverState.SWITCHING, ""
        if not group.mount and not self._has_owner_failed():
            return FailoverState.PREPARING, ""
        if self._owner is None or group.phase is FailoverPhase.ELECTING:
            return self._outage()
        if reason_to_stay := self._health.reason_to_stay():
            return (
                FailoverState.DOWN,
                f"it does not work on the owner {self._name}: {self._health.fault()}. {reason_to_stay}",
            )
        if not self._can_confirm():
            return FailoverState.DOWN, f"responses to modifying requests cannot be confirmed: {self._why_unconfirmed()}"
        if can_fail_over(group, self._reports):
            return FailoverState.PROTECTED, ""
        return self._without_protection()

    def _without_protection(self) -> tuple[FailoverState, str]:
        group = self._group
        trouble = self._standby_trouble()
        if group.alone_since_ms is not None:
            since = f"since {format_time(group.alone_since_ms)} its writes are only on {self._name}"
            if not trouble:
                return FailoverState.UNPROTECTED, f"{since}; a standby is catching up"
            return FailoverState.UNPROTECTED, f"{since} ({trouble}). {_SECOND_COPY_FIX}"

        if not (group.is_protected or group.takeover or trouble):
            return FailoverState.PREPARING, ""
        reason = self._lacking_proof() if group.is_protected or not trouble else trouble
        return FailoverState.UNPROTECTED, f"it cannot fail over from {self._name}: {reason}"

    def _outage(self) -> tuple[FailoverState, str]:
        group, own = self._group, self._reports.get(self._group.owner)
        if not self._has_owner_failed():
            return FailoverState.SWITCHING, f"the owner {self._name} waits until the copies have been compared"
        failure = f"the owner {self._name} has failed ({self._why_failed(own)})"
        if can_fail_over(group, self._reports) or (group.accepts_loss and group.successor in self._reports):
            return FailoverState.SWITCHING, f"{failure}; a standby takes over unless it is back at once"
        text = f"{failure}, and no standby can take over: {self._lacking_proof()}. Bringing it back loses nothing"
        survivors = [node for node in group.standbys if is_electable(self._reports.get(node))]
        if not survivors:
            return FailoverState.DOWN, f"{text}; no reachable standby has a complete copy"
        best = [node for node in survivors if node in group.guarantors] or survivors
        target = self._names(best) if len(best) == 1 else "NODE"
        return FailoverState.DOWN, (
            f"{text}. Only if it is gone for good, give up the latest writes: "
            f"`orca switchover {group.project}/ --to {target} --accept-loss`"
        )

    def _why_failed(self, own: CopyReport | None) -> str:
        if self._group.owner not in self._situation.places.sites:
            return "it is unreachable"
        if own is None:
            return "it reports nothing about its pool"
        return _describe_fault(own) or self._health.fault()

    def _why_unconfirmed(self) -> str:
        if self._owner is not None and self._owner.problem and self._owner.fault is CopyFault.NONE:
            return f"on {self._name}, {self._owner.problem}"
        text = f"no standby follows the owner {self._name}"
        if trouble := self._standby_trouble():
            text += f" ({trouble})"
        if self._group.needs_standby(has_witness=self._evidence.has_witness) and not self._following:
            text += ". To go on without one, and so without protection, deploy `failover: {prefer: availability}`"
        return text

    def _lacking_proof(self) -> str:
        if self._group.alone_since_ms is not None:
            return f"the writes since {format_time(self._group.alone_since_ms)} are on no standby"
        if not self._group.is_protected:
            return "no standby is known to have the latest writes"
        absent = self._names(absent_guarantors(self._group, self._reports), " or ")
        return f"the latest writes may be on no standby but that on {absent}, which is not available"

    def _standby_trouble(self) -> str:
        """Say why no standby follows; empty if one does, or is about to."""
        problems = [_standby_line(one) for one in map(self._standby, self._group.standbys)]
        if not all(problems):
            return ""
        volumes = self._group.claimed_ids
        obstacles = standby_obstacles(self._situation, self._project, self._group.members, volumes)
        return "; ".join(problems or [describe_missing_standby(self._situation, obstacles)])

    def _standby(self, node: NodeId) -> FailoverStandbyView:
        report, owner, is_alive = self._reports.get(node), self._owner, node in self._situation.places.sites
        problem = "" if report is None else _describe_fault(report)
        behind_since_ms = None if owner is None else owner.behind_since_ms.get(node)
        if not problem and report is not None and report.is_slow:
            problem = "its disk or its processor is too slow"
        if not problem and owner is not None:
            problem = owner.failures.get(node, "")
        # A standby lacks a whole interval of writes when a snapshot is taken, however fast it receives that.
        lag_ms_max = _LAG_MS_MAX + self._group.settings.snapshot_every_s * 1000
        is_late = behind_since_ms is not None and self._evidence.now_ms - behind_since_ms > lag_ms_max
        if not problem and is_late and node in self._following:
            problem = "it is more than a minute behind"
        return FailoverStandbyView(
            node=node,
            node_name=self._names([node]),
            is_alive=is_alive,
            has_data=report is not None and report.has_data,
            is_following=node in self._following,
            is_synchronous=node in self._group.synchronous,
            behind_since_ms=behind_since_ms,
            fault="" if report is None or report.fault is CopyFault.NONE else report.fault.value,
            problem=problem if is_alive else "it is unreachable",
            daily_write_bytes=0 if report is None else report.daily_write_bytes,
        )

    def _warnings(self, view: FailoverView, standbys: tuple[FailoverStandbyView, ...]) -> Iterator[str]:
        group = self._group
        if group.failure and (
            view.pending or self._project.unwanted(group) or is_pausing(group, self._evidence.now_ms)
        ):
            yield f"on {self._name}, {group.failure}"
        if self._owner is not None and (fault := _describe_fault(self._owner) or self._health.fault()):
            yield f"the owner {self._name}: {fault}"
        if self._owner is not None and self._owner.warning:
            yield self._owner.warning
        yield from filter(None, map(_standby_line, standbys))
        for node, report in self._reports.items():
            if report.was_damaged and report.fault is not CopyFault.DAMAGED:
                yield f"the copy on {self._names([node])} was damaged and has been replaced; check that node's disk"
            if report.wrong_patch:
                yield f"on {self._names([node])}, {_WRONG_PATCH.format(report.wrong_patch)}"
        for node in group.members:
            site = self._situation.places.sites.get(node)
            if site is not None and site.facts.pool is not None and site.facts.pool.warning:
                yield f"on {site.facts.name}, {site.facts.pool.warning}"

    def _change(self) -> str:
        group, change = self._group, self._group.change
        if group.successor is not None:
            route = f"from {self._name} to {self._names([group.successor])}"
            if group.phase is not FailoverPhase.SERVING:
                return f"switching over {route}"
            return f"about to switch over {route}" + ("" if self._evidence.may_stop else ", once a job has finished")
        if change is None:
            return ""
        what = f"{', '.join(sorted(change.volume_ids))} {'out of' if change.is_removal else 'into'} the pool"
        if change.is_switching:
            return f"moving {what} on {self._name}, with their replicas stopped"
        return f"copying {what} on {self._name}" + ("" if self._evidence.may_stop else "; a job must finish first")

    def _names(self, nodes: Collection[NodeId], separator: str = " and ") -> str:
        return node_names(self._situation.state, nodes, separator)


def _describe_fault(report: CopyReport) -> str:
    if report.fault is CopyFault.NONE:
        return ""
    if report.fault is CopyFault.FULL and report.problem:
        return report.problem
    return _FAULTS[report.fault] + (f" ({report.problem})" if report.problem else "")


def _describe_delay(delay: HoldDelay, state: FailoverState) -> str:
    if delay is HoldDelay.NONE:
        return ""
    if state is FailoverState.PROTECTED:
        return f"{_DELAYS[delay]}. This does not reduce the project's protection"
    return _DELAYS[delay]


def _standby_line(standby: FailoverStandbyView) -> str:
    return standby.problem and f"the standby on {standby.node_name}: {standby.problem}"
