"""Findings about volumes. No I/O."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from consensus.state.volume_sharing import describe_split, is_split
from orca.model.doctor import Finding
from orca.model.event import Severity


def volume_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes whose replicas should see the same files, but have separate copies."""
    for volume, record in sorted(state.volumes.items()):
        if is_split(state, record):
            problem, fix = describe_split(state, record)
            yield Finding(severity=Severity.WARNING, subject=f"volume {volume}", message=problem, mend=fix)
