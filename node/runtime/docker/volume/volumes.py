"""Named volumes, which are shared between projects or clusters only under an exact name."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.ownership import LABEL_CLUSTER, is_own_volume, owner_labels, volume_name
from node.runtime.docker.volume.legacy_anonymous import LABEL_ALIAS
from node.runtime.docker.volume.names import candidate_names
from orca.errors import RuntimeFailedError
from orca.model.ids import ClusterId, ProjectName
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountKind, ServiceSpec

if TYPE_CHECKING:
    import docker

type EngineName = Callable[[ProjectName, str], str]
"""Returns the exact Docker name that the cluster has recorded for a project's volume, or an empty string."""
type ReleaseVolume = Callable[[str], Awaitable[None]]
"""Removes the stopped replicas' containers that mount a Docker volume, because Docker would not delete it otherwise."""


class Volumes:
    """Finds volumes, and creates those that containers are about to mount."""

    def __init__(self, cluster: ClusterId, calls: SdkPool, engine_name: EngineName) -> None:
        self._cluster = cluster
        self._calls = calls
        self._engine_name = engine_name

    async def ensure(self, spec: ServiceSpec) -> dict[str, str]:
        """Ensure that the named volumes of `spec` exist and return their actual names.

        If a name belongs to another cluster or project on this engine, the cluster id is appended. A volume without
        Orca's labels was created by a user and is used as is. Nothing is cached, because users remove volumes.
        """
        sources = {mount.source: mount.options for mount in spec.mounts if mount.kind is MountKind.VOLUME}
        return {source: await self.ensure_one(spec.project, source, options) for source, options in sources.items()}

    async def ensure_one(self, project: ProjectName, source: str, options: MountOptions | None = None) -> str:
        """Create one volume unless it exists, and return the engine's name for it."""
        name, exact = volume_name(project, source), self._engine_name(project, source)
        labels, options = owner_labels(self._cluster, project), options or MountOptions()
        for candidate in (exact,) if exact else await self._candidates(project, source):
            try:
                found = await self._calls.change(
                    "create_volume", f"volume {candidate}", partial(_create, candidate, labels, options)
                )
            except DockerApiError as refusal:
                raise as_error(refusal, f"create volume {candidate}") from refusal
            present = found.get("Labels") or {}
            if exact or is_own_volume(present, self._cluster, project):
                _check_driver(candidate, found, options)
                return self._target(exact, present) if exact else str(present.get(LABEL_ALIAS, candidate))
        raise RuntimeFailedError(
            f"Docker could not create volume {name}: the name is taken by another cluster or project",
            hint=f"Check it with `docker volume inspect {name}`, and choose another volume name.",
        )

    async def find(self, project: ProjectName, volume: str) -> str | None:
        """Return the volume's actual Docker name, or None if it does not exist."""
        if exact := self._engine_name(project, volume):
            if (found := await self._labels(exact)) is None:
                return None
            target = self._target(exact, found)
            return target if target == exact or await self.exists(target) else None
        for candidate in await self._candidates(project, volume):
            try:
                labels = await self._calls.query("inspect_volume", partial(_labels, candidate))
                if LABEL_ALIAS in labels and is_own_volume(labels, self._cluster, project):
                    await self._calls.query("inspect_volume", partial(_labels, labels[LABEL_ALIAS]))
            except DockerApiError as refusal:
                if refusal.status == 404:
                    return None
                raise as_error(refusal, f"inspect volume {candidate}") from refusal
            if is_own_volume(labels, self._cluster, project):
                return labels.get(LABEL_ALIAS, candidate)
        return None

    async def exists(self, name: str) -> bool:
        """Return whether the engine has a volume with exactly this name."""
        return await self._labels(name) is not None

    def _target(self, exact: str, labels: dict[str, str]) -> str:
        """An exact name may be that of one of our aliases, as after a project was renamed."""
        return labels.get(LABEL_ALIAS, exact) if labels.get(LABEL_CLUSTER) == self._cluster else exact

    async def _labels(self, name: str) -> dict[str, str] | None:
        try:
            return await self._calls.query("inspect_volume", partial(_labels, name))
        except DockerApiError as refusal:
            if refusal.status == 404:
                return None
            raise as_error(refusal, f"inspect volume {name}") from refusal

    async def _candidates(self, project: ProjectName, volume: str) -> tuple[str, ...]:
        try:
            return await self._calls.query("inspect_volume", partial(candidate_names, self._cluster, project, volume))
        except DockerApiError as refusal:
            raise as_error(refusal, f"inspect volume {volume_name(project, volume)}") from refusal


def _labels(name: str, client: docker.APIClient) -> dict[str, str]:
    return dict(client.inspect_volume(name).get("Labels") or {})


def _create(name: str, labels: dict[str, str], options: MountOptions, client: docker.APIClient) -> dict[str, Any]:
    """Create volume `name` if needed and describe it."""
    return dict(client.create_volume(name, options.driver or None, options.driver_options or None, labels))


def _check_driver(name: str, found: dict[str, Any], options: MountOptions) -> None:
    """Docker silently returns an existing volume, even if it was created with other options."""
    if options.driver_options and (found.get("Options") or {}) != options.driver_options:
        raise RuntimeFailedError(
            f"volume {name} exists with other driver options, and Docker cannot change them; "
            "deploy the previous options again, or copy its files to the new storage and give that another volume name"
        )
