"""The named volumes of projects: kept for ever, and shared with no other project or cluster."""

from functools import partial
from typing import TYPE_CHECKING

from node.runtime.docker.calls import Calls
from node.runtime.docker.image_volumes import LABEL_ALIAS
from node.runtime.docker.refusals import EngineRefusedError, as_error
from node.runtime.docker.request import is_own_volume, owner_labels, volume_name
from orca.errors import RuntimeFailedError
from orca.model.ids import ClusterId, ProjectName
from orca.model.spec import MountKind, ServiceSpec

if TYPE_CHECKING:
    import docker


class Volumes:
    """Makes the volumes that containers are about to mount."""

    def __init__(self, cluster: ClusterId, calls: Calls) -> None:
        self._cluster = cluster
        self._calls = calls

    async def ensure(self, spec: ServiceSpec) -> dict[str, str]:
        """Have the named volumes of `spec`, and what each is really called.

        A name that belongs to another cluster or project on the same engine is left alone: the volume is then
        called after this cluster too. One without our labels was made by a person, for us.
        Nothing is remembered between calls, because people remove volumes.
        """
        sources = dict.fromkeys(mount.source for mount in spec.mounts if mount.kind is MountKind.VOLUME)
        return {source: await self.ensure_one(spec.project, source) for source in sources}

    async def ensure_one(self, project: ProjectName, source: str) -> str:
        """Create one volume unless it exists, and return the engine's name for it."""
        name = volume_name(project, source)
        labels = owner_labels(self._cluster, project)
        for candidate in (name, f"{name}-{self._cluster}"):
            try:
                found = await self._calls.change(
                    "create_volume", f"volume {candidate}", partial(_create, candidate, labels)
                )
            except EngineRefusedError as refusal:
                raise as_error(refusal, f"make volume {candidate}") from refusal
            if is_own_volume(found, self._cluster, project):
                return found.get(LABEL_ALIAS, candidate)
        raise RuntimeFailedError(
            f"Docker could not make volume {name}: the name is taken by another cluster or project",
            hint=f"Look at it (`docker volume inspect {name}`), and give the volume another name.",
        )


def _create(name: str, labels: dict[str, str], client: "docker.APIClient") -> dict[str, str]:
    """Make the volume `name` unless it is there, and the labels that it has."""
    return dict(client.create_volume(name, labels=labels).get("Labels") or {})
