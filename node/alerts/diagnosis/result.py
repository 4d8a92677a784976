"""The input and the result of one service's diagnosis. No I/O."""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from node.alerts.diagnosis.cause_ranking import LogCauses
from node.alerts.diagnosis.evidence import evidence_of, full_mount
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.observations import Observation
from node.monitoring.timeseries.handovers import RequestTimes
from orca.model.alerts.incident_evidence import RecentChange
from orca.model.alerts.views import CauseKind, Evidence, PossibleCause
from orca.model.events import NodeEvent
from orca.model.ids import ServiceId, ServiceName
from orca.model.spec.service import ServiceSpec

_K = CauseKind
CONNECTION_ERRORS: Final = frozenset({_K.DEPENDENCY_UNREACHABLE, _K.UNKNOWN_HOST, _K.TIMEOUT})
SERVER_FAULTS: Final = frozenset({_K.DISK_FULL, _K.OUT_OF_MEMORY, _K.CORRUPT_DATA})
"""Faults of a database that its clients report too."""


class Project(msgspec.Struct, frozen=True, kw_only=True):
    """The observed services, the names and specs of all in the project, removed ones, and the faults of hosts.

    `changed` have a recent revision, and their logs have not been read. `request_times` cover all live nodes.
    `events` are those of the project's services.
    """

    observed: Mapping[ServiceId, Observation]
    names: tuple[ServiceName, ...] = ()
    specs: tuple[ServiceSpec, ...] = ()
    removed: frozenset[ServiceId] = frozenset()
    faults: tuple[HostFault, ...] = ()
    changed: tuple[Observation, ...] = ()
    request_times: Mapping[ServiceId, RequestTimes] = {}
    events: Sequence[NodeEvent] = ()


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """`causes` are those of `root`. `affected` leads from the diagnosed service to the last one before `root`.

    `line` is the log line behind the first cause, and `start_error` the runtime's message if the program never ran.
    With `fault`, the root service is itself the victim of a host. `is_recovering` means that the cause has ended.
    `changes` has the most suspect first. `sightings` and `earlier_changes` are sentences for the headline.
    """

    root: ServiceId
    causes: tuple[PossibleCause, ...]
    evidence: tuple[Evidence, ...] = ()
    affected: tuple[ServiceId, ...] = ()
    line: str = ""
    start_error: str = ""
    fault: HostFault | None = None
    is_recovering: bool = False
    changes: tuple[RecentChange, ...] = ()
    sightings: tuple[str, ...] = ()
    earlier_changes: tuple[str, ...] = ()

    @property
    def kind(self) -> CauseKind:
        """The kind of the first cause."""
        return self.causes[0].kind if self.causes else _K.OTHER

    @property
    def is_observed(self) -> bool:
        """Whether Orca has observed the first cause."""
        return bool(self.causes) and self.causes[0].is_observed


def own_diagnosis(seen: Observation, causes: Sequence[PossibleCause], logs: LogCauses | None = None) -> Diagnosis:
    """Return the diagnosis of a service that is itself at fault."""
    found, line = list(causes), "" if logs is None else logs.line
    if found and found[0].kind is _K.DISK_FULL and (mount := full_mount(seen)):
        found[0] = PossibleCause(
            cause=f"its {mount} is full",
            because="it was measured",
            command=f"orca inspect {seen.name}",
            kind=_K.DISK_FULL,
            is_observed=True,
            advice="Free up space there or enlarge it",
        )
    return Diagnosis(
        root=seen.view.id,
        causes=tuple(found),
        evidence=tuple(evidence_of(seen, line, found[0].kind if found else None)),
        line=line,
    )
