"""Findings about whole projects and their volumes. No I/O."""

import shlex
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

from consensus.scheduler.failover.stray_data_gaps import stray_data_gaps
from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import describe_restore
from consensus.state.queries.ingress.domain_overlaps import has_limited_actors, overlaps
from consensus.state.queries.secrets.own_secrets import own_names_in
from consensus.state.queries.volumes.sharing import describe_split, is_split
from orca.model.events import Severity
from orca.model.ids import AllocationId, display_name
from orca.model.monitoring.doctor import Finding
from orca.model.replicas.allocation import AllocationStatus

OVERLAPS_MAX: Final = 200


def project_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the domains that projects share, the services that use Orca's own secrets, and running restores."""
    severity, found = Severity.WARNING if has_limited_actors(state) else Severity.INFO, overlaps(state)
    for one in islice(found, OVERLAPS_MAX):
        share = shlex.join(("orca", "domain", "share", one.pattern, one.project))
        yield Finding(
            severity=severity,
            subject=f"domain {one.pattern}",
            message=f"overlaps: {one.describe()}",
            mend=f"check `orca routes` and remove one side, or allow it with `{share}`",
        )
    if next(found, None) is not None:
        yield Finding(severity=severity, subject="more domains", message="overlap too", mend="orca routes")
    for service, record in sorted(state.services.items()):
        for name in own_names_in(state, record.spec):
            yield Finding(
                severity=Severity.WARNING,
                subject=display_name(service),
                message=f"refers to Orca's own secret {name}: new replicas do not start, and old ones may know it",
                mend="deploy the service without it, then replace that credential",
            )
    yield from _restore_findings(state)


def _restore_findings(state: ClusterState) -> Iterator[Finding]:
    for project, restore in sorted(state.restores.items()):
        if description := describe_restore(state, project):
            remedy = "remove the cause, or restore another time" if restore.is_stuck else "wait for it to end"
            yield Finding(
                severity=Severity.ERROR if restore.is_stuck else Severity.WARNING,
                subject="project",
                message=description,
                mend=f"{remedy}; its services stay stopped until then",
            )


def volume_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes whose replicas should see the same files, but have separate copies."""
    for volume, record in sorted(state.volumes.items()):
        if is_split(state, record):
            problem, fix = describe_split(state, record)
            yield Finding(severity=Severity.WARNING, subject=f"volume {volume}", message=problem, mend=fix)


def stray_data_findings(state: ClusterState, statuses: Mapping[AllocationId, AllocationStatus]) -> Iterator[Finding]:
    """Yield the services that have data outside their volumes."""
    for service in sorted({status.service for status in statuses.values() if status.stray_files}):
        if service in state.services:
            for gap in stray_data_gaps(state, statuses, [state.services[service].spec]):
                subject = display_name(service)
                yield Finding(severity=Severity.WARNING, subject=subject, message=gap.problem, mend=gap.fix)
