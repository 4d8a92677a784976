"""Describe the observations behind a diagnosis. No I/O."""

import re
from typing import Final

from node.alerts.diagnosis.changed_fields import describe_field, is_inert
from node.alerts.diagnosis.observations import Observation, SecretChange
from node.core.monitoring.event_identity import failure_reason
from node.core.secrets.redaction import quotable, quotable_actor
from orca.model.alerts.views import CauseKind, Evidence, EvidenceKind
from orca.model.deploys.requests import RevisionView
from orca.model.events import EventKind
from orca.model.replicas.failure_hints import split_hint
from orca.model.spec.service import ContainerImage, MountKind
from orca.model.units import format_bytes, format_cpu

RECENT_MS: Final = 600_000
"""A revision this much older than the alert is not suspected."""
FIELDS_MAX: Final = 4
FULL_SHARE: Final = 0.05
"""With less free space than this, a mount explains a write that failed for lack of space."""
_RETRY: Final = re.compile(r"; retrying (?:now|in .*)$")
_LIMITS: Final = frozenset({CauseKind.OUT_OF_MEMORY, CauseKind.CPU_LIMIT, CauseKind.PROCESS_LIMIT})


def evidence_of(seen: Observation, line: str, kind: CauseKind | None) -> list[Evidence]:
    """Return the evidence for a cause of `kind` in one service, most decisive first."""
    found = [log_evidence(seen.name, line)] if line else []
    if line and not seen.failures:  # before a crash there are mostly start-up messages, which only a report can sift
        found += [
            log_evidence(seen.name, other.text) for other in seen.lines if other.is_lead_up and other.text != line
        ]
    if seen.failures:
        last = seen.failures[-1]
        source = EvidenceKind.HEALTH_CHECK if last.kind is EventKind.ALLOCATION_UNHEALTHY else EvidenceKind.RUNTIME
        found.append(Evidence(kind=source, text=quotable(_RETRY.sub("", last.message))))
    if (revision := suspect_revision(seen)) is not None:
        found.append(Evidence(kind=EvidenceKind.CHANGE, text=describe_revision(seen.name, revision)))
    for secret in recent_secrets(seen):
        text = f"{quotable_actor(secret.actor)} changed the secret {secret.name}, which {seen.name} uses"
        found.append(Evidence(kind=EvidenceKind.CHANGE, text=text))
    if seen.listeners:
        text = f"{seen.name} listens on {', '.join(map(str, seen.listeners))}"
        found.append(Evidence(kind=EvidenceKind.LISTENER, text=text))
    platform = next((one.image_platform for one in seen.stats if one.image_platform), "")
    if kind is CauseKind.WRONG_ARCHITECTURE and platform and isinstance(seen.spec.source, ContainerImage):
        found.append(Evidence(kind=EvidenceKind.IMAGE, text=f"image {seen.spec.source.image} is marked as {platform}"))
    if kind in _LIMITS:
        found.append(Evidence(kind=EvidenceKind.LIMIT, text=_describe_limits(seen)))
    return found


def log_evidence(name: str, line: str) -> Evidence:
    """Return the evidence that service `name` logged `line`."""
    return Evidence(kind=EvidenceKind.LOG, text=f"{name} logged: {line}", logged_by=name, line=line)


def full_mount(seen: Observation) -> str:
    """Describe the service's fullest mount, as in `volume files (4.0 MiB, at /srv)`; empty if none is full."""
    spaces = [space for stats in seen.stats for space in stats.mounts]
    full = [space for space in spaces if space.free_bytes < space.size_bytes * FULL_SHARE]
    mounts = {mount.target: mount for mount in seen.spec.mounts}
    for space in sorted(full, key=lambda space: space.free_bytes):
        if (mount := mounts.get(space.target)) is not None:
            kind = "directory" if mount.kind is MountKind.BIND else mount.kind.value
            return quotable(f"{kind} {mount.source} ({format_bytes(space.size_bytes)}, at {mount.target})")
    return ""


def start_error(seen: Observation) -> str:
    """Return the runtime's message if the last failure was a failed start, without the replica's name."""
    if not seen.failures or seen.failures[-1].kind is not EventKind.ALLOCATION_START_FAILED:
        return ""
    message, _ = split_hint(failure_reason(seen.failures[-1]))
    return quotable(message)


def dependency_evidence(user: Observation, used: Observation) -> Evidence:
    """Describe the state of a dependency."""
    state = "is stopped" if used.is_stopped else f"has {used.view.ready} of {used.view.replicas} replicas ready"
    ports = "" if used.is_stopped or not used.listeners else f" and listens on {', '.join(map(str, used.listeners))}"
    return Evidence(kind=EvidenceKind.DEPENDENCY, text=f"{user.name} uses {used.name}, which {state}{ports}")


def suspect_revision(seen: Observation) -> RevisionView | None:
    """Return the failing revision if it is a recent change to an earlier one."""
    found = next((one for one in seen.revisions if one.revision == seen.revision), None)
    return found if found is not None and found.fields and found.created_at_ms >= seen.since_ms - RECENT_MS else None


def recent_secrets(seen: Observation) -> list[SecretChange]:
    """Return the service's secrets that changed shortly before the alert, the latest first."""
    found = (one for one in seen.secrets if 0 <= seen.since_ms - one.at_ms <= RECENT_MS)
    return sorted(found, key=lambda one: -one.at_ms)


def changed_ms(seen: Observation) -> int:
    """Return when the service's code or settings last changed before the alert, or 0."""
    revisions = (one for one in seen.revisions if one.revision == 1 or not all(map(is_inert, one.fields)))
    times = (*(one.created_at_ms for one in revisions), *(one.at_ms for one in seen.secrets))
    return max((one for one in times if one <= seen.since_ms), default=0)


def describe_revision(name: str, revision: RevisionView) -> str:
    """Describe the fields that a revision changed, without values that may be secret."""
    changes = [describe_field(one) for one in revision.fields[:FIELDS_MAX]]
    more = len(revision.fields) - FIELDS_MAX
    rest = f", and {more} more" if more > 0 else ""
    return f"revision {revision.revision} of {name} {', '.join(changes)}{rest}"


def _describe_limits(seen: Observation) -> str:
    limits = seen.spec.resources
    parts = [
        *([f"{format_bytes(limits.memory_bytes)} of memory"] if limits.memory_bytes else []),
        *([f"{format_cpu(limits.cpu_milli)} cores"] if limits.cpu_milli else []),
        *([f"{limits.pids_max} processes"] if limits.pids_max else []),
    ]
    return f"each replica of {seen.name} is limited to {', '.join(parts)}" if parts else f"{seen.name} has no limits"
