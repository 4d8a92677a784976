"""Weigh every recent change in the project against a diagnosis, and blame the one that explains it. No I/O.

1. **Support.** Nearness in time makes a change only *possible*. It is *likely* if it is also of a sort that produces
   this failure, and *confirmed* if the error names it or the old revision works beside the new one. A *neighbour*,
   which shares a dependency or a volume with the failing service, can do harm only through what they share.
2. **Suspect.** The summary names one change: a likely or confirmed one, or a possible one that nothing speaks against.
3. **Rollback.** This is the only place that recommends one. It undoes the suspect, unless a later revision works.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.attribution import SERVER_ERROR, outside_error
from node.alerts.diagnosis.changed_fields import (
    describe_field,
    fields_of,
    governs,
    is_confinement,
    is_inert,
    is_named_in,
    is_program,
    raises_limit,
)
from node.alerts.diagnosis.evidence import RECENT_MS, changed_ms, recent_secrets
from node.alerts.diagnosis.log_analysis import SUSPECT_WEIGHT, Line
from node.alerts.diagnosis.observations import REQUEST_RULES, SLOW_RULES, Observation
from node.alerts.diagnosis.result import CONNECTION_ERRORS, Diagnosis, Project
from node.alerts.log_message import is_message, message_of
from node.core.redaction import quotable
from node.monitoring.timeseries.handovers import Handover
from orca.model.alert import AlertRule, CauseKind, Evidence, EvidenceKind, PossibleCause
from orca.model.core_api_view import FieldChange, RevisionView, RolloutState
from orca.model.ids import ServiceId, SpecRevision, display_name
from orca.model.incident_evidence import ChangeSupport, RecentChange
from orca.model.references.mentions import is_server_of
from orca.model.remedy import CauseFix
from orca.model.run_names import owner_of
from orca.model.storage import volumes_of, written_volumes

CHANGES_MAX: Final = 20
SOON_MS: Final = 180_000
"""Within this time, a deploy has rolled out and the slowest rule has fired."""
SKEW_MS: Final = 2_000
_UNEXPLAINED: Final = frozenset({CauseKind.OTHER, CauseKind.APPLICATION_ERROR, CauseKind.INVALID_CONFIG})
"""A program that reads unexpected data fails in these ways too."""
_OF_DATA: Final = frozenset({CauseKind.CORRUPT_DATA, CauseKind.DISK_FULL, CauseKind.LOCKED})
_OF_FILES: Final = frozenset({CauseKind.MISSING_FILE, CauseKind.PERMISSION_DENIED})
_OF_ACCESS: Final = frozenset({CauseKind.AUTHENTICATION, CauseKind.CERTIFICATE, CauseKind.PERMISSION_DENIED})
_OF_SURROUNDINGS: Final = _OF_DATA | _OF_ACCESS | CONNECTION_ERRORS
"""Causes that an earlier version of the program would usually run into as well."""
_HELD: Final = frozenset({CauseKind.CONNECTION_LIMIT, CauseKind.LOCKED})
"""The harm that a client can do merely by running."""
_CREATED: Final = FieldChange(key="source.image", before="", after="")
"""Stands for the first revision of a service."""


def with_changes(found: Diagnosis, seen: Observation, project: Project) -> Diagnosis:
    """Add the recent changes to the diagnosis of `seen`, and a rollback if that would remove the cause."""
    root = project.observed.get(found.root)
    if root is None or found.is_recovering or found.kind in {CauseKind.DEPENDENCY_DOWN, CauseKind.REPLICATION}:
        return found
    if root.rule is AlertRule.VOLUME_LOST:
        return found  # a rollback brings no data back
    found = _ChangeCheck(found, seen, root, project).diagnosis()

    # An alert outlasts its cause. Blaming the revision that has taken over would advise undoing the cure.
    involved = {seen.view.id, root.view.id, found.suspect and found.suspect.service}
    for changed in project.changed:
        if changed.view.id in involved and _has_ended_failure(changed, seen, project):
            text = f"it had a fault that has not recurred with revision {changed.view.revision} of {changed.name}"
            cause = PossibleCause(cause=text, because="no request has failed", command=f"orca history {changed.name}")
            return Diagnosis(root=seen.view.id, causes=(cause,), is_recovering=True)
    return found


class _ChangeCheck:
    """The failure of `seen`, which started in `root`."""

    def __init__(self, found: Diagnosis, seen: Observation, root: Observation, project: Project) -> None:
        self._found = found
        self._seen = seen
        self._root = root
        self._services = {other.view.id: other for other in (*project.changed, seen, root)}
        self._restored: set[tuple[ServiceId, SpecRevision, str]] = set()
        """The changes with which a rollback undid a recent one."""

        self._kinds = (*(cause.kind for cause in found.causes), seen.rule if found.kind in _UNEXPLAINED else None)
        self._error = message_of(found.line) or found.start_error
        self._outside_error = outside_error(root, project.specs)
        self._is_of_surroundings = found.kind in _OF_SURROUNDINGS or bool(SERVER_ERROR.search(self._error))
        self._is_waiting = found.kind is CauseKind.OTHER and bool(self._error) and seen.rule in SLOW_RULES
        """A slow service whose log shows what it waits for would wait with any code."""

        used = (project.observed[service] for service in root.dependencies if service in project.observed)
        self._server = next((other.view.id for other in used if is_server_of(found.line, other.spec)), None)
        """The dependency whose error the root reports."""

    def diagnosis(self) -> Diagnosis:
        """Return the diagnosis with its changes, the most suspect first."""
        changes = [change for changed in self._services.values() for change in self._changes_of(changed)]
        changes.sort(key=self._rank)
        found = replace(self._found, changes=tuple(changes[:CHANGES_MAX]))
        if not changes or changes[0].support is ChangeSupport.UNRELATED:
            return found

        best = changes[0]
        if best.service != found.root:
            found = replace(found, evidence=(*found.evidence, Evidence(kind=EvidenceKind.CHANGE, text=best.text)))
        found = _without_claim_of_bug(found, best)
        if not self._is_suspect(best):
            return found
        return _blaming(found, self._services[best.service], best)

    def _changes_of(self, changed: Observation) -> Iterator[RecentChange]:
        shared = self._shared_with(changed)
        for revision, field in self._recent_fields(changed):
            what = "added it to the project" if field is _CREATED else describe_field(field)
            yield RecentChange(
                service=changed.view.id,
                revision=revision.revision,
                at_ms=revision.created_at_ms,
                key=quotable(field.key),
                text=f"revision {revision.revision} of {changed.name} {what}",
                support=self._support(changed, revision.created_at_ms, field, shared),
                shared=shared,
            )

    def _recent_fields(self, changed: Observation) -> Iterator[tuple[RevisionView, FieldChange]]:
        """Yield the changes before the alert that are still in effect, newest first, and note the `_restored` ones."""
        since_ms = self._seen.since_ms
        # A rollout may take longer than `RECENT_MS` to fail.
        is_rolling = changed is self._root and changed.view.rollout.state is not RolloutState.COMPLETED
        newest: dict[str, tuple[RevisionView, str]] = {}
        for revision in changed.revisions:
            is_recent = since_ms - RECENT_MS <= revision.created_at_ms or (is_rolling and revision.is_current)
            if revision.revision > changed.revision or not is_recent:
                continue

            # A new service is a change only to one that had been working without it.
            if revision.revision == 1 and 0 < self._seen.ready_ms < revision.created_at_ms <= since_ms:
                yield revision, _CREATED
            for field in fields_of(revision):
                last, value = newest.setdefault(field.key, (revision, field.after))
                if value == field.before and last.is_rollback:
                    self._restored.add((changed.view.id, last.revision, field.key))
                if value != field.before and revision.created_at_ms <= since_ms:
                    yield revision, field

    def _is_own(self, changed: Observation) -> bool:
        """Return whether `changed` is the root, or the scheduled service whose run that is."""
        return changed is self._root or changed.view.id == owner_of(self._root.view.id)

    def _shared_with(self, changed: Observation) -> str:
        """Return the name of the service or volume through which `changed` can cause the failure, if there is one."""
        root = self._root
        if self._is_own(changed):
            return ""
        if root.view.id in changed.dependencies:
            return root.name

        servers = (self._server,) if self._server else root.dependencies
        for server in servers:
            if server in changed.dependencies:
                return display_name(server)

        return next((f"volume {volume}" for volume in self._volumes_written_by(changed)), "")

    def _volumes_written_by(self, changed: Observation) -> list[str]:
        """Return the root's volumes to which `changed` writes."""
        mounted = {volume.id for volume in volumes_of(self._root.spec, 0)}
        return [volume.id for volume in written_volumes(changed.spec) if volume.id in mounted]

    def _support(self, changed: Observation, at_ms: int, field: FieldChange, shared: str) -> ChangeSupport:
        """Return how strongly the evidence ties the failure to a field that changed at `at_ms`."""
        is_governing = governs(field, self._kinds)
        if (is_inert(field) and not is_governing) or self._failed_before(at_ms):
            return ChangeSupport.UNRELATED
        if self._outside_error:
            return self._outside_support(field) if self._is_own(changed) else ChangeSupport.UNRELATED

        if self._is_own(changed):
            support = self._own_support(field)
        elif shared:
            support = self._neighbour_support(changed, at_ms, field)
        elif self._server or changed.view.id in self._root.dependencies:
            support = ChangeSupport.POSSIBLE  # the specs do not show every client of a server
        else:
            support = ChangeSupport.UNRELATED
        if support is ChangeSupport.POSSIBLE and raises_limit(field):
            return ChangeSupport.UNRELATED

        # A revision that worked for minutes is doubtful, unless its rollout is what fails.
        is_late = self._seen.since_ms - at_ms > SOON_MS
        has_worked = is_late and changed.view.rollout.state is RolloutState.COMPLETED
        if support is ChangeSupport.LIKELY and has_worked and not is_governing:
            return ChangeSupport.POSSIBLE
        return support

    def _failed_before(self, at_ms: int) -> bool:
        return 0 < self._seen.first_logged_ms < at_ms - SKEW_MS

    def _outside_support(self, field: FieldChange) -> ChangeSupport:
        """Only the address of an outside server, or how the service talks to it, can explain that server's error."""
        if is_named_in(field, self._outside_error):
            return ChangeSupport.LIKELY
        return ChangeSupport.POSSIBLE if governs(field, self._kinds) else ChangeSupport.UNRELATED

    def _own_support(self, field: FieldChange) -> ChangeSupport:
        """Return the support for a change of the root. An old revision that works beside it adds one level."""
        root, kind = self._root, self._found.kind
        # A program may put a setting, such as its version, into every line.
        mentions = sum(is_named_in(field, line.text) for line in root.lines if _is_routine(line))
        if is_named_in(field, self._error) and mentions <= 1:
            return ChangeSupport.CONFIRMED

        fitting = ChangeSupport.CONFIRMED if root.is_shielded else ChangeSupport.LIKELY
        if governs(field, self._kinds) or (is_confinement(field) and kind in _UNEXPLAINED):
            return fitting
        # A running server that uses no other is itself the surroundings of its clients.
        if is_program(field) and self._found.affected and not (root.failures or root.dependencies):
            return ChangeSupport.POSSIBLE if kind in _OF_DATA else fitting
        if self._is_of_surroundings:
            return ChangeSupport.POSSIBLE
        if is_program(field) and not self._is_waiting:
            return fitting
        return ChangeSupport.LIKELY if root.is_shielded else ChangeSupport.POSSIBLE

    def _neighbour_support(self, changed: Observation, at_ms: int, field: FieldChange) -> ChangeSupport:
        """Return the support for a change of a neighbour, which is at most likely."""
        kind = self._found.kind
        if self._root.is_shielded or self._found.start_error:
            return ChangeSupport.UNRELATED  # a neighbour would break the old revision too, and cannot prevent a start
        if is_named_in(field, self._error):
            return ChangeSupport.LIKELY
        if changed.view.id in self._found.affected:
            return ChangeSupport.POSSIBLE  # it is a victim, whatever else it may be

        # The arrival of a neighbour explains nothing that began only after its next revision.
        last_ms = changed_ms(replace(changed, since_ms=self._seen.since_ms))
        is_superseded = last_ms > at_ms and not self._failed_before(last_ms)
        if field is _CREATED and (kind not in _HELD or is_superseded):
            return ChangeSupport.POSSIBLE

        if kind in _UNEXPLAINED:
            return self._unexplained_support(changed, at_ms, field)
        is_through_server = self._server is not None or (bool(self._found.affected) and not self._root.failures)
        is_through_files = kind in _OF_FILES and bool(self._volumes_written_by(changed))
        if not (is_through_server or is_through_files or kind in _OF_DATA):
            return ChangeSupport.UNRELATED
        return ChangeSupport.LIKELY if is_program(field) or governs(field, self._kinds) else ChangeSupport.POSSIBLE

    def _unexplained_support(self, neighbour: Observation, at_ms: int, field: FieldChange) -> ChangeSupport:
        """An unknown error fits a neighbour if it comes from their server, or only the neighbour has new code."""
        if self._root.view.id in neighbour.dependencies:
            return ChangeSupport.POSSIBLE  # a program should cope with anything that its clients send
        is_new_code = is_program(field) and at_ms > changed_ms(self._root)
        if self._server is not None or (is_new_code and self._error):
            return ChangeSupport.LIKELY
        return ChangeSupport.POSSIBLE

    def _rank(self, change: RecentChange) -> tuple[bool, int, int, bool]:
        """Suspects come first, then better support, then the newest, and the root's before a neighbour's."""
        strength = list(ChangeSupport).index(change.support)
        return not self._is_suspect(change), strength, -change.at_ms, bool(change.shared)

    def _is_suspect(self, change: RecentChange) -> bool:
        """Return whether the summary may name `change`."""
        found, root = self._found, self._root
        is_restored = (change.service, change.revision, change.key) in self._restored
        if is_restored and found.kind is not CauseKind.SCHEMA_MISMATCH:
            return False  # a return to what worked is harmless, unless old code does not fit a newer schema
        if change.support is not ChangeSupport.POSSIBLE or change.revision == 1:
            return change.is_blamed

        if change.shared and change.service not in found.affected:
            return True  # no reader would look at a neighbour
        if self._seen.since_ms - change.at_ms > SOON_MS or found.kind in _OF_DATA:
            return False
        if change.service in found.affected:
            # A client that has become impatient makes a healthy server look slow.
            return found.kind is CauseKind.TIMEOUT and root.rule is None
        if not self._is_own(self._services[change.service]):
            return False

        has_never_worked = bool(root.failures) and root.view.rollout.state is not RolloutState.COMPLETED
        is_elsewhere = self._is_of_surroundings or self._is_waiting
        # Beside an outside error, only a setting of that call is possible at all.
        return has_never_worked or bool(found.affected or self._outside_error) or not is_elsewhere


def _without_claim_of_bug(found: Diagnosis, change: RecentChange) -> Diagnosis:
    """Reword an exception in code that `change` did not touch: it need not have a bug."""
    is_own_code = change.service == found.root and is_program(change)
    if found.kind is not CauseKind.APPLICATION_ERROR or change.revision == 1 or is_own_code or found.advice:
        return found
    cause = replace(found.causes[0], cause="it cannot handle its settings or its data")
    advice = "Compare the error with the recent changes"
    return replace(found, causes=(cause, *found.causes[1:]), advice=advice, is_clear=False)


def _blaming(found: Diagnosis, changed: Observation, change: RecentChange) -> Diagnosis:
    """Make `change` the suspect, and its rollback the next step."""
    because = f"revision {change.revision} was deployed shortly before"
    text = f"{changed.name} changed how it uses {change.shared}" if change.shared else "its new revision is faulty"
    cause = PossibleCause(cause=text, because=because, command=f"orca history {changed.name}")
    if change.is_blamed and change.shared and found.kind in _UNEXPLAINED:
        # The neighbour becomes the root, so that everything it broke is one incident.
        affected = tuple(service for service in (*found.affected, found.root) if service != change.service)
        advice = f"Adapt the other users of {change.shared} to the change"
        found = replace(found, root=change.service, affected=affected, causes=(cause,), is_clear=False, advice=advice)

    first, *others = found.causes or (cause,)
    fix = _rollback_of(changed, change)
    if fix is not None:
        first = first.fixed_by(fix)
    return replace(found, causes=(first, *others), suspect=change)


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


def _has_ended_failure(changed: Observation, seen: Observation, project: Project) -> bool:
    """Return whether the requests of `seen` stopped failing with the last rollout of `changed`."""
    times, rollout = project.request_times.get(seen.view.id), changed.view.rollout
    if seen.rule not in REQUEST_RULES or times is None:
        return False
    if rollout.state is not RolloutState.COMPLETED or (rollout.ended_at_ms or 0) < seen.onset_ms:
        return False
    handover = Handover(changed_ms(replace(changed, since_ms=seen.now_ms)), rollout.ended_at_ms or 0)
    return times.has_recovered_with(handover, seen.since_ms)


def _is_routine(line: Line) -> bool:
    return line.weight <= SUSPECT_WEIGHT and is_message(line.text)
