"""The input and the result of one service's diagnosis. No I/O."""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from node.alerts.diagnosis.cause_ranking import LogCauses
from node.alerts.diagnosis.evidence import changed_ms, evidence_of, full_mount, recent_secrets
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.observations import Observation
from node.monitoring.timeseries.handovers import RequestTimes
from orca.model.alert import CauseKind, Evidence, PossibleCause, RankedBy
from orca.model.ids import ServiceId, ServiceName
from orca.model.incident_evidence import RecentChange
from orca.model.spec import ServiceSpec

_K = CauseKind
CONNECTION_ERRORS: Final = frozenset({_K.DEPENDENCY_UNREACHABLE, _K.UNKNOWN_HOST, _K.TIMEOUT})
SERVER_FAULTS: Final = frozenset({_K.DISK_FULL, _K.OUT_OF_MEMORY, _K.CORRUPT_DATA})
"""Faults of a database that its clients report too."""
_OF_SETTINGS: Final = CONNECTION_ERRORS | {
    _K.AUTHENTICATION,
    _K.CERTIFICATE,
    _K.INVALID_CONFIG,
    _K.MISSING_SETTING,
    _K.OTHER,
}


class Project(msgspec.Struct, frozen=True, kw_only=True):
    """The observed services, the names and specs of all in the project, removed ones, and the faults of hosts.

    `changed` have a recent revision, and their logs have not been read. `request_times` cover all live nodes.
    """

    observed: Mapping[ServiceId, Observation]
    names: tuple[ServiceName, ...] = ()
    specs: tuple[ServiceSpec, ...] = ()
    removed: frozenset[ServiceId] = frozenset()
    faults: tuple[HostFault, ...] = ()
    changed: tuple[Observation, ...] = ()
    request_times: Mapping[ServiceId, RequestTimes] = {}


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """`causes` are those of `root`. `affected` leads from the diagnosed service to the last one before `root`.

    `line` is the log line behind the first cause, and `start_error` the runtime's message if the program never ran.
    `is_clear` is false if that cause is only a guess. With `fault`, the root service is itself the victim of a host.
    `advice` replaces the usual one for the cause, and `is_recovering` means that the cause has ended. `unread` names
    the services whose logs could not be read. `changes` has the most suspect first, and the summary names `suspect`.
    """

    root: ServiceId
    causes: tuple[PossibleCause, ...]
    evidence: tuple[Evidence, ...] = ()
    affected: tuple[ServiceId, ...] = ()
    line: str = ""
    start_error: str = ""
    is_clear: bool = True
    by: RankedBy = RankedBy.RULES
    fault: HostFault | None = None
    advice: str = ""
    is_recovering: bool = False
    unread: tuple[str, ...] = ()
    changes: tuple[RecentChange, ...] = ()
    suspect: RecentChange | None = None

    @property
    def kind(self) -> CauseKind:
        """The kind of the first cause."""
        return self.causes[0].kind if self.causes else _K.OTHER

    @property
    def is_of_neighbour(self) -> bool:
        """Whether `root` works, and only its change broke others."""
        return any(change.shared and change.service == self.root for change in self.changes)


def own_diagnosis(seen: Observation, causes: Sequence[PossibleCause], logs: LogCauses | None = None) -> Diagnosis:
    """Return the diagnosis of a service that is itself at fault."""
    found, line = list(causes), "" if logs is None else logs.line
    advice = ""
    secret = next((one for one in recent_secrets(seen) if one.at_ms >= changed_ms(seen) - 1000), None)
    if found and secret is not None and found[0].kind in _OF_SETTINGS:
        found[0] = replace(found[0], cause=f"{found[0].cause} after the secret {secret.name} changed")
        advice = "Set the old value again, or make the other side accept the new one"
    if found and found[0].kind is _K.DISK_FULL and (mount := full_mount(seen)):
        found[0] = replace(found[0], cause=f"its {mount} is full", command=f"orca inspect {seen.name}")
        advice = "Free up space there or enlarge it"
    elif advice and secret is not None and not secret.is_deployed:
        found[0] = replace(found[0], command="orca secrets ls")  # a rollback keeps the new value
    return Diagnosis(
        root=seen.view.id,
        causes=tuple(found),
        evidence=tuple(evidence_of(seen, line, found[0].kind if found else None)),
        line=line,
        advice=advice,
        by=RankedBy.RULES if logs is None else logs.by,
    )
