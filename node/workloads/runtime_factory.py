"""Create the runtimes that the configuration enables."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from consensus.state.cluster import ClusterState
from node.app_data.backups.snapshots.driver import Containers, Snapshots
from node.app_data.backups.volumes import VolumeData
from node.app_data.volumes.transfer.writer_pause import WriterPause
from node.feature import NodeContext
from node.proxy.server import ProxyServer
from node.runtime.bind_sources import BindSources, writable_paths
from node.runtime.interface import Runtime, Workload
from node.runtime.wasm.driver import WasmRuntime
from node.runtime.wasm.volume_backup import WasmVolumeData
from orca.errors import OrcaError, RuntimeUnavailableError
from orca.model.events import EventKind, Severity
from orca.model.ids import ProjectName, display_name
from orca.model.spec.service import RuntimeKind

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime


def _record_warning(context: NodeContext, workload: Workload, warning: str) -> None:
    message = f"Docker warns about {display_name(workload.service)}.{workload.slot + 1}: {warning}"
    context.record(EventKind.ALLOCATION_WARNED, message, Severity.WARNING, workload.service)


class Runtimes:
    """The runtimes and their volume storage, by kind. `docker` is None when it is disabled."""

    def __init__(self, context: NodeContext, proxy: ProxyServer, state: Callable[[], ClusterState]) -> None:
        cluster, node, path = context.identity.cluster, context.identity.node, context.data_path
        self._state = state
        self.bind_sources = BindSources(path, self._writable_paths)
        wasm = self.wasm = WasmRuntime(
            cluster,
            node,
            context.clock,
            cache_dir=path / "wasm",
            read_blob=context.blobs.path,
            volumes_dir=path / "volumes",
            binds=self.bind_sources,
        )
        proxy.set_in_process_replicas(wasm.in_process_replicas)
        self.by_kind: dict[RuntimeKind, Runtime] = {RuntimeKind.WASM: wasm}
        self.volumes: dict[RuntimeKind, VolumeData] = {RuntimeKind.WASM: WasmVolumeData(path / "volumes")}
        self.docker: DockerRuntime | None = None
        self.binds: VolumeData | None = None
        self.snapshots = Snapshots(context.clock, path)
        if context.config.docker:
            from node.runtime import docker  # slow to import

            def engine_name(project: ProjectName, volume: str) -> str:
                record = state().volumes.get(f"{project}/{volume}")
                return "" if record is None else record.engine_name

            # Spool to the data directory: the temporary directory may be in memory.
            url = context.config.docker_url or None
            self.docker = docker.DockerRuntime(
                cluster, node, context.clock.host, base_url=url, spool_dir=path, engine_name=engine_name
            )
            self.docker.on_warning.subscribe(partial(_record_warning, context))
            self.by_kind[RuntimeKind.DOCKER] = self.docker
            self.volumes[RuntimeKind.DOCKER] = self.docker.volume_data
            self.binds = self.docker.volume_data.of_binds(self.bind_sources, self.docker.retire_sqlite_logs)
            pause = WriterPause(self.docker.url, path / "transfers", self.docker.pause_lock)
            self.snapshots.containers = Containers(self.docker.volume_paths.mounts, pause.paused)

    async def network_names(self) -> set[str]:
        """Return the names of the engine's networks; none if it cannot tell."""
        if self.docker is not None:
            from node.runtime.docker.errors import DockerApiError

            with suppress(OrcaError, DockerApiError):
                listed = await self.docker.calls.query("list_networks", lambda client: client.networks())
                return {one["Name"] for one in listed}
        return set()

    async def _writable_paths(self) -> list[str]:
        """Return what the services of any node can write to, since data moves, and what this host's containers can."""
        state = self._state()
        paths = [path for one in state.services.values() for path in writable_paths(one.spec)]
        paths += [one.path for one in state.volumes.values() if one.path and one.homes]
        with suppress(RuntimeUnavailableError):  # Wasm needs no engine
            paths += [] if self.docker is None else await self.docker.volume_paths.writable_paths()
        return paths
