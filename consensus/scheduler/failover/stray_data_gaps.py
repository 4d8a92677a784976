"""Find the services whose nodes report data outside their volumes. No I/O."""

from collections.abc import Iterable, Iterator

from consensus.scheduler.job_results import Statuses
from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import keeps_files
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.replicas.allocation import AllocationStatus, DesiredStatus
from orca.model.replicas.own_files import IMMOVABLE, describe_stray_files
from orca.model.spec.service import ServiceSpec


def stray_data_gaps(state: ClusterState, statuses: Statuses, specs: Iterable[ServiceSpec]) -> Iterator[ProtectionGap]:
    """Yield a gap for each service that fails over and whose replicas have data outside their volumes."""
    for spec in specs:
        if not spec.fails_over:
            continue
        reports = _reports(state, statuses, spec)
        paths = dict.fromkeys(path for status in reports for path in status.stray_files)
        is_immovable = any(status.has_immovable_files for status in reports)
        if not paths:
            continue

        problem = f"{describe_stray_files(spec.name, list(paths))}, which "
        if is_immovable:
            problem += IMMOVABLE
        elif keeps_files(state, spec):
            problem += "are lost in a takeover, and when a deploy changes the service"
        else:
            problem += "are lost when its container moves or is replaced"

        # The deploy that adds a volume replaces the container, so the files must be saved before it.
        yield ProtectionGap(
            kind=GapKind.STRAY_DATA,
            problem=problem,
            fix="save them with `orca cp`, and then have the app keep them in a volume. If it can do without them, "
            "list them or their directory in `failover.disposable`",
            is_kept_in_moves=keeps_files(state, spec) and not is_immovable,
        )


def _reports(state: ClusterState, statuses: Statuses, spec: ServiceSpec) -> list[AllocationStatus]:
    """Return the statuses of the wanted replicas. Until one has reported, those that it replaces stand in."""
    wanted: list[AllocationStatus] = []
    stopping: list[AllocationStatus] = []
    for replica in state.allocations_of(spec.id):
        if (status := statuses.get(replica.id)) is not None:
            (wanted if replica.desired is DesiredStatus.RUNNING else stopping).append(status)
    return wanted or stopping
