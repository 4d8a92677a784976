"""Roll back a failed revision, together with the services of its release that follow it."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.deploys.jobs import end_jobs, settle_waiting
from consensus.state.handlers.deploys.kept_protection import with_present_failover
from consensus.state.handlers.deploys.revisions import add_revision, set_stopped, storable_kind
from consensus.state.handlers.deploys.spec_checks import relayed_port_conflict
from consensus.state.handlers.deploys.variables import return_variables
from consensus.state.handlers.secret_versions import restore_versions
from consensus.state.queries.failover.deploy_checks import pooled_database_conflict
from consensus.state.queries.replicated_data.postgres_deploy_checks import deploy_conflict, is_turning_on
from consensus.state.queries.services.releases import follower_targets
from consensus.state.queries.volumes.writers import added_writers, writer_conflict
from consensus.state.records.services import RevisionKind, RevisionRecord, ServiceRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import SpecRevision, display_name
from orca.model.units import WallMs


def settle_rollout(state: ClusterState, record: ServiceRecord, at_ms: WallMs, *, is_removed: bool = False) -> None:
    """Resume the rollouts that wait for `record`, or fail them and roll them back, if its own has finished."""
    for failed in settle_waiting(state, record, at_ms, is_removed=is_removed):
        auto_rollback(state, failed, failed.rollout.message, at_ms)


def auto_rollback(
    state: ClusterState, record: ServiceRecord, message: str, at_ms: WallMs, *, is_forced: bool = False
) -> None:
    """Roll back to the last complete revision, if configured or forced, because the current one failed with `message`.

    A rollback that fails too is not rolled back again, and none returns to a volume or port that was taken over.
    A service that was stopped meanwhile stays so. A database that fails to become replicated always returns, because
    its plain server has been stopped for that.
    """
    base = record.base
    is_wanted = record.spec.deploy.auto_rollback or (state.schema >= SchemaChange.RELEASES and is_turning_on(record))
    if base is None or record.rollout.is_way_back or not (is_wanted or is_forced):
        return
    if state.schema >= SchemaChange.VOLUME_WRITERS and writer_conflict(added_writers(state, [base.spec])):
        return
    if pooled_database_conflict(state, base.spec) or relayed_port_conflict(state, [base.spec], []):
        return
    roll_back_followers(state, record, base.revision, at_ms)
    is_stopped = record.is_stopped and state.schema >= SchemaChange.STOPPED_BASE
    _return_to(
        state, record, base, f"revision {record.current.revision} failed: {message}", at_ms, is_stopped=is_stopped
    )


def roll_back_followers(
    state: ClusterState, record: ServiceRecord, to: SpecRevision, at_ms: WallMs
) -> list[ServiceChange]:
    """Take the followers of `record` along, before it returns to revision `to`. Those that are new are stopped."""
    changes = []
    for service, number in follower_targets(state, record, to).items():
        follower = state.services[service]
        if number is None:
            end_jobs(state, follower, only_waiting=True)
            changes.append(set_stopped(state, service, at_ms, is_stopped=True))
        elif (target := follower.find(number)) is not None and not _endangers_data(state, target, record):
            end_jobs(state, follower, only_waiting=True)
            reason = f"revision {follower.current.revision} was deployed with {display_name(record.id)}, which failed"
            changes.append(_return_to(state, follower, target, reason, at_ms, is_stopped=follower.is_stopped))
    return changes


def _endangers_data(state: ClusterState, target: RevisionRecord, failed: ServiceRecord) -> bool:
    """The present ports of `failed` do not count, because it is about to be rolled back too."""
    conflict = writer_conflict(added_writers(state, [target.spec])) or deploy_conflict(state, [target.spec], [])
    return bool(
        conflict
        or pooled_database_conflict(state, target.spec)
        or relayed_port_conflict(state, [target.spec], [failed.id])
    )


def _return_to(
    state: ClusterState, record: ServiceRecord, target: RevisionRecord, reason: str, at_ms: WallMs, *, is_stopped: bool
) -> ServiceChange:
    number, cause = SpecRevision(record.current.revision + 1), f"automatic rollback to {target.revision}"
    new = with_present_failover(state, record, target)
    new = replace(new, revision=number, at_ms=at_ms, cause=cause, actor="", note="")
    new = replace(new, kind=storable_kind(state, RevisionKind.ROLLBACK))
    change = add_revision(state, new, is_promoted=True, is_stopped=is_stopped)
    restore_versions(state, record.current, new)
    return_variables(state, record.spec.project)
    after = state.services[record.id]
    rollout = replace(after.rollout, is_way_back=True, message=f"{reason}; rolled back to revision {target.revision}")
    state.services[record.id] = replace(after, rollout=rollout)
    return change
