"""Find the deploys that would endanger a replicated Postgres database, or that it could not run."""

import re
from collections.abc import Collection, Sequence
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import replicating_service
from consensus.state.queries.volume_transfers import active_moves, file_standbys_of
from consensus.state.queries.witnesses import server_count
from consensus.state.records.services import ServiceRecord
from orca.model.ids import ServiceId, display_name
from orca.model.images.pins import image_of
from orca.model.postgres import Priority, describe_major_change
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import local_volumes, pinned_volumes

MAJOR_MIN: Final = 15
_MAJOR_IN_TAG: Final = re.compile(r"(?:^|/)postg(?:res|is):(9|[1-3]\d)\b|:[^/]*\bpg([1-3]\d)\b")


def major_in_tag(spec: ServiceSpec) -> int:
    """Return the major version of Postgres that the image's name states, or 0."""
    tag = _MAJOR_IN_TAG.search(image_of(spec))
    return int(tag[1] or tag[2]) if tag else 0


def is_turning_on(record: ServiceRecord) -> bool:
    """Return whether the service's unfinished rollout adds replication to a server that ran without."""
    if record.spec.postgres is None or record.rollout.state is RolloutState.COMPLETED:
        return False
    return record.base is not None and record.base.spec.postgres is None


def deploy_conflict(state: ClusterState, specs: Sequence[ServiceSpec], leaving: Collection[ServiceId]) -> str:
    """Return why `specs` must not be deployed, with `leaving` removed; empty if no replicated database objects."""
    if not state.postgres and all(one.postgres is None for one in specs):
        return ""
    arriving = {one.id: one for one in specs}
    after = {name: one.spec for name, one in state.services.items() if name not in leaving} | arriving
    for spec in (one for one in after.values() if one.postgres is not None):
        volumes = [one.id for one in pinned_volumes(spec)]
        if spec.id in arriving and (reason := _own_conflict(state, spec, volumes)):
            return f"{display_name(spec.id)}: {reason}"
        for other in after.values():
            is_new = other.id != spec.id and not arriving.keys().isdisjoint((spec.id, other.id)) and not is_run(other)
            if is_new and any(one.id in volumes for one in local_volumes(other)):
                return (
                    f"{display_name(other.id)} mounts the volume of the replicated database {display_name(spec.id)}, "
                    "whose primary changes nodes; let it connect to the database instead"
                )
    return ""


def _own_conflict(state: ClusterState, spec: ServiceSpec, volumes: Sequence[str]) -> str:
    if not volumes:
        return "a replicated database needs a volume"
    needs_standby = spec.postgres is not None and spec.postgres.prefer is Priority.DURABILITY
    if needs_standby and server_count(state) < 2 and spec.id not in state.postgres:
        return 'writes would wait for a standby, but the cluster has one host; add one, or set prefer = "availability"'
    if file_standbys_of(state, volumes):
        return (
            f"volume {volumes[0]} has a file standby; deploy without `standby`, run `orca volume standby "
            f"{volumes[0]} --off`, and then add `postgres`"
        )
    if active_moves(state, volumes):
        return f"volume {volumes[0]} is being moved; wait for the move or cancel it"
    major = major_in_tag(spec)
    owner = replicating_service(state, volumes[:1])
    if major and owner is not None and state.postgres[owner].major not in {0, major}:
        return describe_major_change(state.postgres[owner].major, major)
    return f"replication needs Postgres {MAJOR_MIN} or later, not {major}" if 0 < major < MAJOR_MIN else ""
