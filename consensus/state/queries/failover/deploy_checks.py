"""Find the deploys that a project with `failover` could not run, or that would endanger its volumes."""

from collections.abc import Collection, Sequence

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import failover_group_of
from consensus.state.queries.witnesses import server_count
from orca.model.failover.views import HISTORY_SETTING
from orca.model.ids import ServiceId, display_name
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import pinned_volumes


def failover_conflict(state: ClusterState, specs: Sequence[ServiceSpec], leaving: Collection[ServiceId]) -> str:
    """Return why `specs` must not be deployed, with `leaving` removed; empty if failover does not object."""
    for spec in specs:
        if reason := pooled_database_conflict(state, spec):
            return reason
    asking = {spec.project: spec for spec in specs if spec.failover is not None and not is_run(spec)}
    if not asking:
        return ""
    after = {name: one.spec for name, one in state.services.items() if name not in leaving}
    for other in (after | {one.id: one for one in specs}).values():
        first = asking.get(other.project)
        if first is not None and other.failover not in {None, first.failover} and not is_run(other):
            return (
                f"{display_name(first.id)} and {display_name(other.id)} would have different `failover` or `history` "
                "settings, but a project has only one; set it at the top level of the file, and deploy both "
                "services together"
            )
    return next(filter(None, (_single_host_conflict(state, spec) for spec in asking.values())), "")


def pooled_database_conflict(state: ClusterState, spec: ServiceSpec) -> str:
    """Return why `spec` cannot replicate its database: two mechanisms would each choose an owner for one volume."""
    for volume in () if spec.postgres is None else pinned_volumes(spec):
        if (group := failover_group_of(state, (volume.id,))) is not None:
            place = "fails over with" if group.settings.fails_over else "is in the pool of"
            return (
                f"{display_name(spec.id)}: volume {volume.id} {place} its project; first deploy that service with "
                f"`{group.settings.key}: false`, wait until the volume has left the pool, and then add `postgres`"
            )
    return ""


def _single_host_conflict(state: ClusterState, spec: ServiceSpec) -> str:
    """A project that has a group can still be deployed, for example to repair it after its other hosts are gone."""
    needs_standby = spec.failover is not None and spec.failover.needs_standby
    if not needs_standby or spec.project in state.failover or server_count(state) >= 2:
        return ""
    return (
        f"{spec.project}: with `failover`, modifying requests would wait for a standby, but the cluster has one host "
        f"for data. Until it has two servers and a witness, or three servers, use {HISTORY_SETTING} and "
        "`orca backup repository`: you can then restore an earlier moment, or a lost server"
    )
