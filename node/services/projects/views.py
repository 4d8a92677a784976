"""Describe projects, from the cluster's state and the services that a caller may see. Never blocks."""

from collections import defaultdict
from collections.abc import Callable, Iterator

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.preview_names import SEPARATOR, preview_name_problem
from consensus.state.queries.previews.status import has_failed, is_in_use
from consensus.state.queries.restores.former_services import former_revisions
from consensus.state.queries.services.releases import release_number, services_of
from consensus.state.records.services import RevisionRecord
from node.services.cron.views import schedule_views
from node.services.previews.status import preview_views
from node.services.views import workload_name
from orca.errors import NotFoundError
from orca.messages.failover import lag_text
from orca.messages.previews import preview_text
from orca.messages.takeover_window import describe_window
from orca.messages.times import format_time
from orca.model.failover.views import FailoverView
from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceId
from orca.model.projects.views import DataHolderView, DeployView, ProjectReply, ProjectView
from orca.model.services.conditions import count_services, project_condition
from orca.model.services.views import RolloutState, ServicesReply, ServiceView
from orca.model.wording import Condition, Remark, Tone

type CanAccess = Callable[[ProjectName], bool]


def project_views(state: ClusterState, visible: ServicesReply, can_access: CanAccess) -> tuple[ProjectView, ...]:
    """Return the projects that have a service or a history in `visible`, and the caller's previews, by name."""
    services: defaultdict[ProjectName, list[ServiceView]] = defaultdict(list)
    for service in visible.services:
        if service.run_of is None:
            services[service.project].append(service)

    names = services.keys() | {view.project for view in visible.failover}
    # A preview without services still has production's data, and its page is where one deletes that.
    names.update(filter(can_access, state.project_copies))
    return tuple(_project_view(state, visible, name, services[name]) for name in sorted(names))


def _project_view(
    state: ClusterState, visible: ServicesReply, name: ProjectName, services: list[ServiceView]
) -> ProjectView:
    failover = _failover_of(visible, name)
    preview = next(iter(preview_views(state, [name])), None)
    return ProjectView(
        name=name,
        condition=project_condition(services),
        counts=count_services(services),
        services=tuple(service.id for service in services),
        updated_at_ms=max((service.updated_at_ms for service in services), default=None),
        protection=None if failover is None else failover.condition,
        preview=preview,
        preview_text="" if preview is None else preview_text(preview, visible.observation.at_ms),
    )


def _failover_of(visible: ServicesReply, name: ProjectName) -> FailoverView | None:
    return next((view for view in visible.failover if view.project == name), None)


def project_reply(
    state: ClusterState,
    visible: ServicesReply,
    name: ProjectName,
    can_access: CanAccess,
    limit: tuple[ProjectName, ...] = (),
) -> ProjectReply:
    """Return one project in detail, for a caller with the project `limit`. Raises NotFoundError."""
    projects = {view.name: view for view in project_views(state, visible, can_access)}
    if name not in projects and not _may_be_restored(state, name):
        raise NotFoundError(f"there is no project {name[:80]!r}", hint="see `orca ls`")

    now_ms = visible.observation.at_ms
    failover = _failover_of(visible, name)
    services = [service for service in visible.services if service.project == name]
    preview_name = _free_preview_name(state, name, limit)
    return ProjectReply(
        observation=visible.observation,
        project=projects.get(name) or _project_view(state, visible, name, []),
        failover=failover,
        holders=() if failover is None else tuple(_holders(failover, now_ms)),
        last_takeover=_last_takeover(failover),
        deploys=tuple(_deploys(state, name)),
        schedules=tuple(schedule_views(state, services, now_ms)),
        previews=tuple(view for view in projects.values() if view.preview and view.preview.source == name),
        preview_name=preview_name,
        preview_obstacle=_preview_obstacle(state, name, preview_name),
    )


def _may_be_restored(state: ClusterState, name: ProjectName) -> bool:
    """Return whether a removed project could return from a backup. A preview that was deleted cannot."""
    deleted_at_ms = state.expired_copies.get(name, -1)
    return any(revision.at_ms > deleted_at_ms for revision in former_revisions(state, name))


def _free_preview_name(state: ClusterState, source: ProjectName, limit: tuple[ProjectName, ...]) -> str:
    """Return a name under which a caller with `limit` can start a preview of `source`; empty if there is none."""
    taken = len(state.project_copies) + len(state.independent_projects)
    labels = ("staging", *range(1, taken + 2))
    names = [ProjectName(f"{source}{SEPARATOR}{label}") for label in labels]
    for name in (*names, *limit):
        if name == DEFAULT_PROJECT or preview_name_problem(state, limit, name, source):
            continue
        if not is_in_use(state, name) or has_failed(state, name):
            return name
    return ""


def _preview_obstacle(state: ClusterState, source: ProjectName, free_name: str) -> str:
    if all(record.is_stopped for record in services_of(state, source)):
        return "no service is running"
    if has_failed(state, source):
        return "this preview did not get its data"
    if free_name:
        return ""
    return "requires access to an unused project name"


def _holders(view: FailoverView, now_ms: int) -> Iterator[DataHolderView]:
    if view.owner is not None:
        role = Condition("owner", "Owner", Tone.GOOD)
        if view.has_owner_failed:
            role = Condition("owner", "Owner, failed", Tone.BAD)
        yield DataHolderView(
            node=view.owner, node_name=view.owner_name, role=role, daily_write_bytes=view.daily_write_bytes
        )

    for standby in view.standbys:
        is_well = standby.is_alive and not standby.fault and (standby.is_following or not standby.has_data)
        yield DataHolderView(
            node=standby.node,
            node_name=standby.node_name,
            role=Condition("standby", f"Standby, {lag_text(standby, now_ms)}", Tone.INFO if is_well else Tone.WARN),
            problem=standby.problem,
            is_synchronous=standby.is_synchronous,
            daily_write_bytes=standby.daily_write_bytes,
        )


def _last_takeover(view: FailoverView | None) -> str:
    if view is None or view.takeover is None:
        return ""
    last = view.takeover
    return f"{view.owner_name} took over from {last.source} at {format_time(last.at_ms)}; {describe_window(last)}"


def _deploys(state: ClusterState, project: ProjectName) -> Iterator[DeployView]:
    """Yield the releases that have a kept revision, newest first."""
    revisions = former_revisions(state, project)
    for record in services_of(state, project):
        revisions += record.revisions

    # A restart, scaling or a service's rollback repeats the number of a release, so its first revision counts.
    releases: defaultdict[int, dict[ServiceId, RevisionRecord]] = defaultdict(dict)
    for revision in sorted(revisions, key=lambda revision: (revision.spec.id, revision.revision)):
        if revision.release is not None and (revision.is_deploy or revision.is_rollback):
            releases[release_number(revision)].setdefault(revision.spec.id, revision)

    for number in sorted(releases, reverse=True):
        changed = releases[number].values()
        first = min(changed, key=lambda revision: revision.at_ms)
        yield DeployView(
            number=number,
            at_ms=first.at_ms,
            author=first.actor,
            note=first.note,
            is_rollback=first.is_rollback,
            changes=tuple(_change(state, revision) for revision in changed),
        )


def _change(state: ClusterState, revision: RevisionRecord) -> Remark:
    """Describe one revision of a release, with its rollout if that has not completed."""
    detail = revision.cause if revision.is_rollback else workload_name(revision.spec)
    text = f"{revision.spec.name}: revision {revision.revision}, {detail}"

    record = state.services.get(revision.spec.id)
    if record is None or release_number(record.current) > release_number(revision):
        return Remark(text, Tone.MUTED)
    # The rollback of one service makes no release, but returns to the number of an earlier one.
    if release_number(record.current) < release_number(revision):
        return Remark(f"{text} (rolled back)", Tone.WARN)
    if record.rollout.state is RolloutState.FAILED:
        return Remark(f"{text} (failed)", Tone.BAD)
    if record.rollout.state is not RolloutState.COMPLETED:
        return Remark(f"{text} (rolling out)", Tone.INFO)
    return Remark(f"{text} (current)", Tone.INFO)
