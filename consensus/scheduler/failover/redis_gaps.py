"""Find the Redis servers that have not got the append-only file that their spec asks for. No I/O."""

from collections.abc import Iterable, Iterator

from consensus.scheduler.context import SchedulingContext
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.spec.service import ServiceSpec


def redis_gaps(situation: SchedulingContext, specs: Iterable[ServiceSpec]) -> Iterator[ProtectionGap]:
    """Yield a gap for each service whose node reports that. Only a node that has an image can look into it."""
    for spec in specs:
        statuses = map(situation.statuses.get, situation.state.allocation_table.of_service(spec.id))
        if spec.has_append_only_file and any(status is not None and status.lacks_shell for status in statuses):
            yield ProtectionGap(
                kind=GapKind.MEMORY,
                problem=f"{spec.name} can acknowledge writes that are only in its memory, as its image has no shell",
                fix="use an image with /bin/sh, in which Orca can make it store each change",
            )
