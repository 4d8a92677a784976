"""Weigh the recent changes of a project against a failure. No I/O.

A change is *blamed* only on evidence beyond its time: the error names it, it set the limit or port that Orca observed
to be the cause, or the errors come from its revision alone. This is the only place that advises a rollback, and it does
so only for such a change. The rollback of any other is just something to try.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.alerts.diagnosis.attribution import SERVER_ERROR, is_from_server, outside_error
from node.alerts.diagnosis.changed_fields import (
    describe_field,
    fields_of,
    governs,
    is_inert,
    is_named_in,
    is_program,
    raises_limit,
)
from node.alerts.diagnosis.evidence import RECENT_MS, changed_ms, recent_secrets
from node.alerts.diagnosis.host_causes import FOLLOW_MS
from node.alerts.diagnosis.log_analysis import SUSPECT_WEIGHT
from node.alerts.diagnosis.log_window import SKEW_MS, settled_at_ms
from node.alerts.diagnosis.observations import AFTERMATH_MS, REQUEST_RULES, SLOW_RULES, Observation
from node.alerts.diagnosis.result import CONNECTION_ERRORS, Diagnosis, Project
from node.alerts.diagnosis.timeline import TAKEOVERS
from node.alerts.log_message import is_message, message_of
from node.core.secrets.redaction import quotable
from node.monitoring.timeseries.handovers import Handover
from orca.model.alerts.incident_evidence import ChangeSupport, RecentChange
from orca.model.alerts.remedies import CauseFix
from orca.model.alerts.views import AlertRule, CauseKind, Evidence, EvidenceKind, PossibleCause
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.ids import ServiceId, SpecRevision, display_name
from orca.model.references.mentions import is_server_of
from orca.model.services.run_names import owner_of
from orca.model.services.views import RolloutState
from orca.model.volumes.storage import volumes_of, written_volumes

CHANGES_MAX: Final = 20
_OF_DATA: Final = frozenset({CauseKind.CORRUPT_DATA, CauseKind.DISK_FULL, CauseKind.LOCKED})
_OF_ACCESS: Final = frozenset({CauseKind.AUTHENTICATION, CauseKind.CERTIFICATE, CauseKind.PERMISSION_DENIED})
_CREATED: Final = FieldChange(key="source.image", before="", after="")
"""Stands for the first revision of a service."""


class _Verdict(NamedTuple):
    support: ChangeSupport
    reason: str = ""


def with_changes(found: Diagnosis, seen: Observation, project: Project) -> Diagnosis:
    """Add the recent changes to the diagnosis of `seen`, and the rollback of the most suspect one."""
    root = project.observed.get(found.root)
    if root is None or found.is_recovering or found.kind is CauseKind.REPLICATION or root.rule is AlertRule.VOLUME_LOST:
        return found
    return _ChangeCheck(found, seen, root, project).diagnosis()


def ending_revision(found: Diagnosis, seen: Observation, project: Project) -> Observation | None:
    """Return the service with whose last rollout the requests of `seen` stopped failing. An alert outlasts that."""
    times = project.request_times.get(seen.view.id)
    if seen.rule not in REQUEST_RULES or times is None or found.is_recovering:
        return None

    involved = {seen.view.id, found.root, *(change.service for change in found.changes[:1])}
    for changed in project.changed:
        rollout = changed.view.rollout
        ended_ms = rollout.ended_at_ms or 0
        if changed.view.id not in involved or rollout.state is not RolloutState.COMPLETED or ended_ms < seen.onset_ms:
            continue
        handover = Handover(changed_ms(replace(changed, since_ms=seen.now_ms)), ended_ms)
        if times.has_recovered_with(handover, seen.since_ms):
            return changed
    return None


class _ChangeCheck:
    """The failure of `seen`, which started in `root`."""

    def __init__(self, found: Diagnosis, seen: Observation, root: Observation, project: Project) -> None:
        self._found = found
        self._seen = seen
        self._root = root
        self._project = project
        self._services = {other.view.id: other for other in (*project.changed, seen, root)}
        self._error = message_of(found.line) or found.start_error
        self._cleared: set[tuple[ServiceId, SpecRevision, str]] = set()
        """The changes that are shown, but whose rollback would make matters worse."""

    def diagnosis(self) -> Diagnosis:
        """Return the diagnosis with its changes, the most suspect first."""
        changes = [change for changed in self._services.values() for change in self._changes_of(changed)]
        changes.sort(key=self._rank)
        found = replace(self._found, changes=tuple(changes[:CHANGES_MAX]))
        if not changes or not self._is_suspect(changes[0]):
            return found

        best = changes[0]
        if best.service != found.root:
            found = replace(found, evidence=(*found.evidence, Evidence(kind=EvidenceKind.CHANGE, text=best.text)))
        fix = _rollback_of(self._services[best.service], best)
        if fix is None:
            return found

        name = display_name(best.service)
        because = best.reason or "it came shortly before"
        cause = PossibleCause(cause=f"revision {best.revision} of {name} is faulty", because=because, command="")
        if best.is_blamed and found.causes:
            return replace(found, causes=(found.causes[0].fixed_by(fix), *found.causes[1:]))
        return replace(found, causes=(*found.causes[:1], cause.fixed_by(fix), *found.causes[1:]))

    def _changes_of(self, changed: Observation) -> Iterator[RecentChange]:
        for revision, field in self._recent_fields(changed):
            if raises_limit(field):
                self._cleared.add((changed.view.id, revision.revision, field.key))
            what = "added it to the project" if field is _CREATED else describe_field(field)
            verdict = self._verdict(changed, revision, field)
            yield RecentChange(
                service=changed.view.id,
                revision=revision.revision,
                at_ms=revision.created_at_ms,
                key=quotable(field.key),
                text=f"revision {revision.revision} of {changed.name} {what}",
                support=verdict.support,
                shared=self._shared_with(changed),
                reason=verdict.reason,
            )

    def _recent_fields(self, changed: Observation) -> Iterator[tuple[RevisionView, FieldChange]]:
        """Yield the changes before the alert that are still in effect, newest first."""
        since_ms = self._seen.since_ms
        # A rollout may take longer than `RECENT_MS` to fail.
        is_rolling = changed is self._root and changed.view.rollout.state is not RolloutState.COMPLETED
        newest: dict[str, str] = {}
        for revision in changed.revisions:
            is_recent = since_ms - RECENT_MS <= revision.created_at_ms or (is_rolling and revision.is_current)
            if revision.revision > changed.revision or not is_recent:
                continue

            # A new service is a change only to one that had been working without it.
            if revision.revision == 1 and 0 < self._seen.ready_ms < revision.created_at_ms <= since_ms:
                yield revision, _CREATED
            for field in fields_of(revision):
                # A return to what worked is harmless, unless old code does not fit a newer schema.
                if revision.is_rollback and self._found.kind is not CauseKind.SCHEMA_MISMATCH:
                    self._cleared.add((changed.view.id, revision.revision, field.key))
                if newest.setdefault(field.key, field.after) != field.before and revision.created_at_ms <= since_ms:
                    yield revision, field

    def _is_own(self, changed: Observation) -> bool:
        """Return whether `changed` is the root, or the scheduled service whose run that is."""
        return changed is self._root or changed.view.id == owner_of(self._root.view.id)

    def _shared_with(self, changed: Observation) -> str:
        """Return the name of the service or volume through which `changed` can cause the failure, if there is one."""
        root = self._root
        if self._is_own(changed):
            return ""
        shared = [server for server in (root.view.id, *root.dependencies) if server in changed.dependencies]
        if shared:
            return display_name(shared[0])

        mounted = {volume.id for volume in volumes_of(root.spec, 0)}
        return next((f"volume {volume.id}" for volume in written_volumes(changed.spec) if volume.id in mounted), "")

    def _is_linked(self, changed: Observation) -> bool:
        return self._is_own(changed) or bool(self._shared_with(changed)) or changed.view.id in self._root.dependencies

    def _verdict(self, changed: Observation, revision: RevisionView, field: FieldChange) -> _Verdict:
        found = self._found
        is_older_error = 0 < self._seen.first_logged_ms < revision.created_at_ms - SKEW_MS
        is_governing = governs(field, (found.kind, self._seen.rule))
        if is_older_error or (is_inert(field) and field.key != "replicas" and not is_governing):
            return _Verdict(ChangeSupport.UNRELATED)
        if not self._is_linked(changed) or (changed.view.id, revision.revision, field.key) in self._cleared:
            return _Verdict(ChangeSupport.POSSIBLE)

        is_own = self._is_own(changed)
        if self._is_named(field):
            return _Verdict(ChangeSupport.CONFIRMED if is_own else ChangeSupport.LIKELY, "the error names that change")
        is_server = changed is not self._seen and not changed.failures and is_from_server(found.line, changed.spec)
        is_source = is_server or (is_own and (self._root is self._seen or bool(self._root.failures)))
        if not (is_own or is_server) or self._is_during_takeover() or (is_inert(field) and not is_governing):
            return _Verdict(ChangeSupport.POSSIBLE)

        may_be_elsewhere = not is_governing and self._may_be_elsewhere(is_server=is_server)
        if changed.is_shielded and revision.revision == changed.revision:
            is_certain = (is_governing or is_program(field)) and not may_be_elsewhere
            return _Verdict(ChangeSupport.CONFIRMED if is_certain else ChangeSupport.LIKELY, "only that revision fails")
        if found.is_observed and is_governing:
            return _Verdict(ChangeSupport.LIKELY, "that setting is part of the cause")
        if is_source and not may_be_elsewhere and self._has_failed_from_start(changed, revision):
            return _Verdict(ChangeSupport.LIKELY, "the failures began with its first replica")
        return _Verdict(ChangeSupport.POSSIBLE)

    def _is_named(self, field: FieldChange) -> bool:
        # A program may put a setting, such as its version, into every line.
        routine = [line.text for line in self._root.lines if line.weight <= SUSPECT_WEIGHT and is_message(line.text)]
        return is_named_in(field, self._error) and sum(is_named_in(field, text) for text in routine) <= 1

    def _is_during_takeover(self) -> bool:
        """Return whether a lost host or a takeover accounts for the failure so far, whatever else was going on."""
        seen, project = self._seen, self._project
        times_ms: list[int] = [event.at_ms for event in project.events if event.kind in TAKEOVERS]
        times_ms += [fault.since_ms for fault in project.faults if fault.stops_replicas]
        return any(abs(seen.since_ms - at_ms) <= FOLLOW_MS and seen.now_ms < at_ms + AFTERMATH_MS for at_ms in times_ms)

    def _may_be_elsewhere(self, *, is_server: bool) -> bool:
        """Return whether the old revision might fail too, because a new start merely revealed the fault."""
        found, seen = self._found, self._seen
        if found.kind in _OF_DATA | CONNECTION_ERRORS | {CauseKind.DEPENDENCY_DOWN}:
            return True
        if is_server:
            return False  # the error is its own response

        is_waiting = seen.rule in SLOW_RULES and bool(self._error) and not found.is_observed
        is_of_call = outside_error(self._root, self._project.specs) or SERVER_ERROR.search(self._error)
        return found.kind in _OF_ACCESS or is_waiting or bool(is_of_call)

    def _has_failed_from_start(self, changed: Observation, revision: RevisionView) -> bool:
        """Return whether the revision has never been seen to work since it replaced the old one."""
        seen, rollout = self._seen, changed.view.rollout
        if rollout.revision != revision.revision:
            return False
        if rollout.state is not RolloutState.COMPLETED:
            return True

        settled_ms = settled_at_ms(rollout)
        times = self._project.request_times.get(seen.view.id)
        if seen.rule in REQUEST_RULES and times is not None and not times.has_succeeded_since(settled_ms):
            return True
        # The log that was read may not reach back to the first error, so this can only err towards "no".
        known_ms = (seen.since_ms, seen.first_logged_ms, *(failure.at_ms for failure in seen.failures[:1]))
        return min(filter(None, known_ms), default=0) <= settled_ms

    def _rank(self, change: RecentChange) -> tuple[bool, int, bool, int]:
        """Suspects come first, then better support, then the root's own changes, and then the newest."""
        strength = list(ChangeSupport).index(change.support)
        return not self._is_suspect(change), strength, not self._is_own(self._services[change.service]), -change.at_ms

    def _is_suspect(self, change: RecentChange) -> bool:
        """Return whether the rollback of `change` is advised, or at least worth a try."""
        if change.support is not ChangeSupport.POSSIBLE:
            return change.is_blamed
        if self._found.is_observed or self._is_during_takeover():
            return False
        changed = self._services[change.service]
        if is_server_of(self._found.line, changed.spec) and not (changed.spec.mounts or changed.failures):
            return False  # a running database without a volume would lose its data for a guess
        is_cleared = (change.service, change.revision, change.key) in self._cleared
        return self._is_linked(changed) and not is_cleared and change.revision > 1


def _rollback_of(changed: Observation, change: RecentChange) -> CauseFix | None:
    """Return the rollback that undoes `change`; None if there is none, or it is unsafe or already under way."""
    view, fix = changed.view, changed.rollback
    if fix is None or change.revision == 1 or changed.is_stopped or changed.revision != view.revision:
        return None
    is_rolling = view.rollout.state is RolloutState.PROGRESSING and not changed.failures
    if is_rolling and view.rollout.started_at_ms > changed.since_ms:
        return None  # the cure may be under way
    if any(not secret.is_deployed for secret in recent_secrets(changed)):
        return None  # a rollback keeps the new value
    if change.key == "replicas" and changed.spec.scale is not None:
        return None  # and the count of an autoscaled service

    is_alone = fix.service == view.id and not fix.is_of_project
    if is_alone and (change.revision < view.revision or change.key == "replicas"):
        return replace(fix, revision=SpecRevision(change.revision - 1))
    return fix
