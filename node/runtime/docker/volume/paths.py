"""Where Docker keeps volumes on this host, and which containers have them open."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.ownership import LABEL_ALLOCATION, LABEL_CLUSTER, LABEL_PROJECT, volume_name
from node.runtime.docker.running_containers import running_with_mounts
from node.runtime.docker.volume.volumes import ReleaseVolume, Volumes
from orca.model.ids import AllocationId, ClusterId, ProjectName

if TYPE_CHECKING:
    import docker


class DockerVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume under its actual name. Unless it `is_plain`, a driver or mount options put its files elsewhere."""

    name: str
    mountpoint: str
    is_plain: bool


class ContainerMount(msgspec.Struct, frozen=True, kw_only=True):
    """A mount of a running container: a volume's name or a host path. `allocation` is None if it is not Orca's."""

    container: str
    name: str
    allocation: AllocationId | None
    source: str
    is_writable: bool


class DockerVolumePaths:
    """Finds, creates and removes a cluster's volumes. `exact` is the recorded Docker name of one, or empty."""

    def __init__(self, cluster: ClusterId, calls: SdkPool, release: ReleaseVolume) -> None:
        self._cluster = cluster
        self._calls = calls
        self._release = release

    async def find(self, project: ProjectName, volume: str, exact: str) -> DockerVolume | None:
        """Return the volume, or None if it does not exist."""
        name = await self._volumes(exact).find(project, volume)
        if name is None:
            return None
        return _described(await self._query(f"inspect volume {name}", lambda client: client.inspect_volume(name)))

    async def create(self, project: ProjectName, volume: str, exact: str) -> DockerVolume:
        """Return the volume, creating it if needed."""
        name = await self._volumes(exact).ensure_one(project, volume)
        return _described(await self._query(f"create volume {name}", lambda client: client.create_volume(name)))

    async def remove(self, project: ProjectName, volume: str, exact: str) -> None:
        """Remove a volume that Orca created, with its alias. One that someone else's container refers to stays."""
        name = await self._volumes(exact).find(project, volume)
        own = volume_name(project, volume)
        names = (exact,) if exact else (own, f"{own}-{self._cluster}")
        if name is not None:
            await self._release(name)
        with suppress(DockerApiError):
            await self._calls.change("remove_volume", f"volume {name}", partial(self._remove, project, names, name))

    async def own_volumes(self) -> dict[str, str]:
        """Return the Docker names of the volumes that this cluster named, by `<project>/<name>`."""
        wanted = {"label": f"{LABEL_CLUSTER}={self._cluster}"}
        found = {}
        for one in (await self._query("list the volumes", lambda client: client.volumes(wanted)))["Volumes"] or ():
            project = ProjectName(one["Labels"].get(LABEL_PROJECT, ""))
            if (name := one["Name"].removeprefix(volume_name(project, ""))) != one["Name"]:
                found[f"{project}/{name.removesuffix(f'-{self._cluster}')}"] = one["Name"]
        return found

    async def mounts(self) -> list[ContainerMount]:
        """Return the mounts of all running containers."""
        return [
            ContainerMount(
                container=one["Id"],
                name=(one["Names"] or [one["Id"][:12]])[0].removeprefix("/"),
                allocation=labels.get(LABEL_ALLOCATION) if labels.get(LABEL_CLUSTER) == self._cluster else None,
                source=mount.get("Name") or mount.get("Source", ""),
                is_writable=bool(mount.get("RW")),
            )
            for one in await self._query("list the containers", running_with_mounts)
            for labels in (one["Labels"] or {},)
            for mount in one.get("Mounts") or ()
        ]

    async def writable_paths(self) -> list[str]:
        """Return the host paths that any container, running or not, mounts read-write."""
        containers = await self._query("list the containers", lambda client: client.containers(all=True))
        mounts = (mount for one in containers for mount in one.get("Mounts") or ())
        return [mount["Source"] for mount in mounts if mount.get("RW") and mount.get("Source")]

    def _volumes(self, exact: str) -> Volumes:
        return Volumes(self._cluster, self._calls, lambda _project, _volume: exact)

    def _remove(self, project: ProjectName, names: tuple[str, ...], actual: str | None, client: Any) -> None:
        labels = [f"{LABEL_CLUSTER}={self._cluster}", f"{LABEL_PROJECT}={project}"]
        own = [one["Name"] for one in client.volumes({"label": labels})["Volumes"] or () if one["Name"] in names]
        for name in dict.fromkeys((actual, *own)) if own and actual else own:
            client.remove_volume(name)

    async def _query[T](self, what: str, call: Callable[[docker.APIClient], T]) -> T:
        try:
            return await self._calls.query("volume_paths", call)
        except DockerApiError as refusal:
            raise as_error(refusal, what) from refusal


def _described(found: dict[str, Any]) -> DockerVolume:
    is_plain = found["Driver"] == "local" and not found.get("Options")
    return DockerVolume(name=found["Name"], mountpoint=found["Mountpoint"], is_plain=is_plain)
