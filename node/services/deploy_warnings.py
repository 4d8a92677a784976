"""Warn about services that a deploy or removal leaves behind, and networks that a deploy does not define. No I/O."""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from consensus.scheduler.failover.service_gaps import memory_fix
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.handlers.deploys.order import subjects_of
from consensus.state.handlers.services import pruned_by
from consensus.state.queries.services.releases import follower_targets
from consensus.state.queries.witnesses import relies_on_witness, witnesses
from orca.model.apps.tested_apps import known_app
from orca.model.deploys.removal import RemovalRequest
from orca.model.deploys.requests import DeployRequest
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import DEFAULT_PROJECT, ProjectName, SpecRevision, display_name
from orca.model.postgres import PostgresSpec, Priority
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.connectivity import definition_of, network_id
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import written_volumes

_WITNESS_ADVICE: Final = "A small third host is enough: `orca nodes add HOST --witness`"


def leftover_warnings(state: ClusterState, request: DeployRequest) -> Iterator[str]:
    """Name the services that the files of a project no longer have.

    Unrelated files share the default project, so there only those that were once deployed together count.
    """
    specs = () if request.prune or request.keep_images else [spec for spec in request.specs if not is_run(spec)]
    named = {spec.id for spec in specs}
    for project in sorted({spec.project for spec in specs}):
        left = [state.services[one] for one in sorted(pruned_by(state, named, {project}))]
        remedy = "`orca rm`, or deploy with --prune (git push -o prune)"
        if project == DEFAULT_PROJECT:
            own = {deploy for one in named & state.services.keys() for deploy in _deploys(state, state.services[one])}
            left, remedy = [one for one in left if not own.isdisjoint(_deploys(state, one))], "`orca rm`"
        if left:
            names = ", ".join(display_name(one.id) for one in left)
            yield f"still deployed, but not part of this deploy: {names}; remove what is obsolete with {remedy}"


def protection_warnings(state: ClusterState, specs: Sequence[ServiceSpec]) -> Iterator[str]:
    """Name the services that ask for backups or a standby, which this cluster cannot provide yet."""
    yield from _failover_warnings(state, [spec for spec in specs if not is_run(spec)])
    for spec in (one for one in specs if not is_run(one)):
        if spec.backup is not None and state.known_backups.every_ms is None and not state.known_backups.repository:
            yield (
                f"{display_name(spec.id)} is not backed up until the cluster has a backup schedule: run "
                "`orca backup key --new` and `orca backup repository URL`"
            )
        if spec.postgres is not None:
            yield from _replication_warnings(state, spec)
            yield from _witness_notes(state, display_name(spec.id), spec.postgres)
        if spec.standby is not None and len(state.nodes) - len(witnesses(state)) < 2:
            yield f"{display_name(spec.id)} has no file standby until the cluster has a second node"
        elif (to := spec.standby and spec.standby.to) and not any(
            to in {one.id, one.name} for one in state.nodes.values()
        ):
            yield f"{display_name(spec.id)} asks for a file standby on {to}, which is not a node; see `orca nodes`"


def _failover_warnings(state: ClusterState, specs: Sequence[ServiceSpec]) -> Iterator[str]:
    asking = {spec.project: spec.failover for spec in specs if spec.failover is not None}
    for project in sorted(name for name, one in asking.items() if one.fails_over) if len(state.nodes) == 2 else ():
        yield f"{project} cannot fail over without a quorum, which takes 3 nodes; the cluster has 2. {_WITNESS_ADVICE}"
    for project, settings in sorted(asking.items()):
        if settings.fails_over:
            yield from _witness_notes(state, project, settings)
    yield from _app_notes(state, specs)


def _app_notes(state: ClusterState, specs: Sequence[ServiceSpec]) -> Iterator[str]:
    """Say once, when a service first fails over, how much is known about the way in which it saves its data."""
    untested: dict[ProjectName, list[str]] = {}
    for spec in specs:
        earlier = state.services.get(spec.id)
        if not spec.fails_over or (earlier is not None and earlier.spec.fails_over) or not written_volumes(spec):
            continue
        app = known_app(spec)
        if app is not None and app.loses == "files":
            yield f"{display_name(spec.id)} can write files outside its volumes, which a takeover loses; {app.setting}"
        elif fix := memory_fix(spec):
            yield f"{display_name(spec.id)} can acknowledge writes that a takeover loses; {fix}"
        elif app is None and not replicates_itself(spec) and not spec.has_append_only_file:
            untested.setdefault(spec.project, []).append(spec.name)

    for project, names in sorted(untested.items()):
        yield (
            f"Orca keeps what an app has written to its volumes, but not what is only in its memory, and has not been "
            f"tested with the image of {', '.join(names)}. To check it, save something in the app, run "
            f"`orca deploy -p {project}-check --data-from {project} --expires 1h`, and look for it in that preview"
        )


def _witness_notes(state: ClusterState, name: str, settings: FailoverSpec | PostgresSpec) -> Iterator[str]:
    """Say what an unset `prefer` means beside a witness."""
    if relies_on_witness(state) and settings.prefer is Priority.DURABILITY and not settings.is_strict:
        yield (
            f"with two servers and a witness, {name} goes on with one copy while a server is down; "
            "`prefer: durability` stops its writes instead"
        )


def _replication_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    name, nodes = display_name(spec.id), len(state.nodes)
    if nodes < max(3, spec.instances):
        lack = "cannot fail over without a quorum, which takes 3" if nodes < 3 else f"needs {spec.instances}"
        yield f"{name} {lack} nodes; the cluster has {nodes}"
    if any(one.host_port is not None for one in spec.ports):
        yield f"{name} accepts clients at its published port only on the primary's node; `ingress.tcp` works on all"


def removal_warnings(state: ClusterState, request: RemovalRequest, visible: Collection[ProjectName]) -> Iterator[str]:
    """Name the remaining services that depend on a removed one, or share a network with it from another project."""
    specs, named = [one.spec for one in state.services.values() if not is_run(one.spec)], set(request.services)
    leaving = {str(one.id): one for one in specs if one.id in named or one.project == request.project}
    networks = {network_id(one, name): one.project for one in leaving.values() for name in one.networks}
    for spec in specs:
        if spec.id in leaving or (visible and spec.project not in visible):
            continue
        if needed := [one.service for one in spec.depends_on if f"{spec.project}/{one.service}" in leaving]:
            yield f"{display_name(spec.id)} is still deployed, and depends on {', '.join(needed)}"
        for network in (network_id(spec, name) for name in spec.networks):
            if networks.get(network, spec.project) != spec.project:
                yield f"{display_name(spec.id)} shares network {network} with the removed services"


def _deploys(state: ClusterState, record: ServiceRecord) -> Iterator[object]:
    """Yield values that identify deploys of a service: the times of those that changed it, and the latest's mark."""
    yield record.created_at_ms
    yield from (one.at_ms for one in record.revisions if one.is_deploy)
    yield from (state.deploy_marks[one] for one in subjects_of([record.spec]) if one in state.deploy_marks)


def unknown_networks(state: ClusterState, specs: Sequence[ServiceSpec]) -> set[str]:
    """Return the external networks of `specs` that none of them defines and no deployed service is in."""
    used = [(network_id(spec, one), definition_of(spec, one).external) for spec in specs for one in spec.networks]
    unknown = {name for name, is_external in used if is_external} - {
        name for name, is_external in used if not is_external
    }
    for record in state.services.values() if unknown else ():
        unknown -= {network_id(record.spec, one) for one in record.spec.networks}
    return unknown


def left_behind_warnings(state: ClusterState, record: ServiceRecord, to: SpecRevision) -> tuple[str, ...]:
    """Warn about the services that stay on a release from which `record` alone is rolled back."""
    names = ", ".join(map(display_name, follower_targets(state, record, to)))
    if not names:
        return ()
    return (f"not rolled back, although deployed with {display_name(record.id)}: {names}; see `orca rollback --help`",)
