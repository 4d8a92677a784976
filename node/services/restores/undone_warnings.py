"""Warn of the deploys and rollbacks that bring back a release that a restore has undone. Never blocks."""

from collections.abc import Iterable, Sequence

from consensus.state.cluster import ClusterState
from consensus.state.queries.restores.undone_releases import UndoneReleases
from consensus.state.queries.services.releases import restored_revisions, services_of
from consensus.state.records.services import RevisionRecord
from node.services.request_to_command import default_rollback_target, template_for
from orca.messages.times import format_time
from orca.model.ids import ProjectName, display_name
from orca.model.restores.views import RiskyRollback
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec


def undone_by_deploy(state: ClusterState, specs: Sequence[ServiceSpec]) -> tuple[str, ...]:
    """Return a warning for each project to which a deploy of `specs` brings undone code."""
    restored = (spec for spec in specs if spec.project in state.restores and not is_run(spec))
    return _warnings(state, [(spec, template_for(state.services.get(spec.id), spec)) for spec in restored])


def undone_by_rollback(state: ClusterState, revisions: Iterable[RevisionRecord | None]) -> tuple[str, ...]:
    """Return a warning if any of `revisions` has undone code."""
    return _warnings(state, [(revision.spec, revision.template) for revision in revisions if revision is not None])


def risky_rollbacks(state: ClusterState, project: ProjectName) -> list[RiskyRollback]:
    """Return the rollbacks of `project` and of its services that bring back undone code, for a client to ask first."""
    undone = UndoneReleases(state, project)
    if not undone or project not in state.releases:
        return []
    of_whole_project = restored_revisions(state, project, state.releases[project].number)
    risky = [RiskyRollback(warning=warning) for warning in undone_by_rollback(state, of_whole_project)]

    for record in services_of(state, project):
        default_target = default_rollback_target(record)
        for revision in record.revisions:
            release = undone.release_of(revision.spec, revision.template)
            if release is None:
                continue
            warning = _warning(state, project, release, [revision.spec])
            risky.append(RiskyRollback(warning=warning, service=record.id, revision=revision.revision))
            if revision.revision == default_target:
                risky.append(RiskyRollback(warning=warning, service=record.id))
    return risky


def _warnings(state: ClusterState, arriving: Sequence[tuple[ServiceSpec, str]]) -> tuple[str, ...]:
    """Return a warning for each project in which one of the `arriving` specs, with its template, is undone code."""
    warnings = []
    for project in sorted({spec.project for spec, _ in arriving}):
        undone = UndoneReleases(state, project)
        specs = []
        latest_release = 0
        for spec, template in arriving:
            release = undone.release_of(spec, template)
            if release is not None:
                specs.append(spec)
                latest_release = max(latest_release, release)
        if specs:
            warnings.append(_warning(state, project, latest_release, specs))
    return tuple(warnings)


def _warning(state: ClusterState, project: ProjectName, release: int, specs: Sequence[ServiceSpec]) -> str:
    deploy = f"deploy {release}" if release else "a deploy"
    names = ", ".join(sorted(display_name(spec.id) for spec in specs))
    restored_at = format_time(state.restores[project].began_at_ms)
    return (
        f"this brings back the code of {deploy} ({names}), which the restore of {restored_at} undid; "
        "if it damaged the data, it may do so again"
    )
