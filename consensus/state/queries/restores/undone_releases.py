"""Recognize the code that a project's last restore has left behind, which may be what damaged its data."""

from collections.abc import Iterable

from consensus.state.cluster import ClusterState
from consensus.state.queries.restores.former_services import find_revision, former_revisions
from consensus.state.queries.services.releases import release_number, services_of
from consensus.state.records.services import RevisionRecord
from orca.model.ids import ProjectName, ServiceId
from orca.model.images.pins import pin_of
from orca.model.restores.views import RestorePhase
from orca.model.spec.service import ServiceSpec


class UndoneReleases:
    """The code that was first deployed after the code to which the restore returned, and before the restore.

    An undo returns to the newest code, and so leaves none behind.
    """

    def __init__(self, state: ClusterState, project: ProjectName) -> None:
        self._state = state
        self._undone: dict[tuple[ServiceId, str], int] = {}
        restore = state.restores.get(project)
        if restore is None or not restore.phase.has_ended:
            return

        goals = restore.goals if restore.phase is RestorePhase.DONE else {}
        if restore.is_checkpoint and restore.phase is RestorePhase.FAILED:  # an update was undone
            goals = restore.before
        began_at_ms = restore.began_at_ms
        if not goals:
            # This one has left the code alone, so what an earlier restore has undone is still undone.
            earlier = [data.at_ms for data in restore.replaced if data.services]
            if not earlier:
                return
            began_at_ms = earlier[-1]

        revisions = former_revisions(state, project)
        revisions += (revision for record in services_of(state, project) for revision in record.revisions)
        first: dict[tuple[ServiceId, str], RevisionRecord] = {}
        for revision in sorted(revisions, key=lambda revision: revision.at_ms):
            for identity in _identities(revision.spec, revision.template):
                first.setdefault(identity, revision)

        restored_ms: list[int] = []
        for service, goal in (restore.before | goals).items():
            if goal.is_running and (kept := find_revision(state, service, goal.revision)) is not None:
                identities = _identities(kept.revision.spec, kept.revision.template)
                restored_ms += (first[identity].at_ms for identity in identities if identity in first)
        for identity, revision in first.items():
            if max(restored_ms, default=began_at_ms) < revision.at_ms < began_at_ms:
                self._undone[identity] = release_number(revision)

    def __bool__(self) -> bool:
        return bool(self._undone)

    def release_of(self, spec: ServiceSpec, template: str) -> int | None:
        """Return the undone release that running `spec` would bring back, unless its service runs that already."""
        record = self._state.services.get(spec.id)
        running = [] if record is None or record.is_stopped else _identities(record.spec, record.current.template)
        arriving = (identity for identity in _identities(spec, template) if identity not in running)
        return next((self._undone[identity] for identity in arriving if identity in self._undone), None)


def _identities(spec: ServiceSpec, template: str) -> list[tuple[ServiceId, str]]:
    """The same image is the same code, also under other settings."""
    names: Iterable[str] = (template.partition("+")[0], pin_of(spec).digest)
    return [(spec.id, name) for name in names if name]
