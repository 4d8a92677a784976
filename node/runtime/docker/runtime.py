"""The Docker runtime: `node.runtime.interface.Runtime` on a Docker Engine."""

import math
from collections import ChainMap
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, BinaryIO, Final

import msgspec
import structlog
import trio

from node.core.host.engine_limits import missing_capabilities
from node.core.tasks.callback_hooks import Hook
from node.runtime.docker.compose_projects import ComposeProjects
from node.runtime.docker.container import operations as container_operations
from node.runtime.docker.container.create_request import create_body, endpoints_of, instance_filter, networks_of
from node.runtime.docker.container.external_stop_detection import ExitHistory
from node.runtime.docker.container.files import ContainerFiles
from node.runtime.docker.container.hooks import POST_START_S, run_hooks
from node.runtime.docker.container.kernel_oom_log import KernelOomLog
from node.runtime.docker.container.leftover_processes import (
    LiveContainer,
    find_live_containers,
    kill_leftover_processes,
)
from node.runtime.docker.container.mount_space import read_mount_space
from node.runtime.docker.container.names import ContainerNames
from node.runtime.docker.container.own_files import OwnFiles
from node.runtime.docker.container.sandbox import Sandbox
from node.runtime.docker.container.static_addresses import StaticAddresses
from node.runtime.docker.container.stats import StatsSampler
from node.runtime.docker.container.writable_layer import LayerKeeper, find_layer
from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.connection import Engine, deadline, engine_address
from node.runtime.docker.engine.event_watch import CONNECT_TIMEOUT_S, SLOW_PING_TIMEOUT_S, EngineLostError, EngineWatch
from node.runtime.docker.engine.response_parser import (
    OUT_OF_MEMORY,
    EngineEvent,
    EngineVersion,
    ListedContainer,
    read_endpoints,
    read_instance,
    read_stats,
    read_stop_signal,
    read_version,
)
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.engine.storage_directories import storage_directories
from node.runtime.docker.engine.trial_container import TrialContainer
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.image.context_tree import ContextTree
from node.runtime.docker.image.durability import ImageDurability
from node.runtime.docker.image.inventory import ImageInventory
from node.runtime.docker.image.pull_and_build import Images
from node.runtime.docker.image.transfer import ImageTransfer
from node.runtime.docker.network import shared_namespaces
from node.runtime.docker.network.addresses import ClusterNetwork, ContainerAddresses, ContainerDns, read_addresses
from node.runtime.docker.network.listening_sockets import read_listeners
from node.runtime.docker.network.networks import Networks
from node.runtime.docker.network.request import resolver_body
from node.runtime.docker.network.resolv_conf import ResolvConfFiles
from node.runtime.docker.ownership import LABEL_ALLOCATION, LABEL_NAME, LABEL_POST_START, LABEL_PRE_STOP, LABEL_SERVICE
from node.runtime.docker.running_containers import Publisher, neighbours, published_ports, publishers
from node.runtime.docker.streams.attach import open_attachment
from node.runtime.docker.streams.client_session import client_session
from node.runtime.docker.streams.exec import open_exec
from node.runtime.docker.streams.log_files import DockerLogFiles, readable_log_files
from node.runtime.docker.streams.logs import read_lines
from node.runtime.docker.volume.backup import DockerVolumeData
from node.runtime.docker.volume.paths import DockerVolumePaths
from node.runtime.docker.volume.sqlite_logs import retire_logs
from node.runtime.docker.volume.volumes import EngineName, Volumes
from node.runtime.image_identity import LocalImage
from node.runtime.interface import (
    DISPLACED,
    ExecRequest,
    ExecSession,
    Instance,
    InstanceExited,
    InstanceRemoved,
    InstanceStarted,
    InstanceState,
    InstanceStats,
    LogLine,
    ProcessKilled,
    Progress,
    Publish,
    RuntimeStateChanged,
    Workload,
)
from node.runtime.network_attachment_types import Attachment, Neighbour, PublishedPort
from node.runtime.pause_lock import PauseLock
from orca.errors import (
    UNREADABLE,
    InstanceNotFoundError,
    InvalidRequestError,
    OrcaError,
    RuntimeFailedError,
    RuntimeUnavailableError,
)
from orca.model.ids import AllocationId, ClusterId, NodeId, ServiceId
from orca.model.images.build_request import ImageBuild
from orca.model.images.pins import image_of, pin_of
from orca.model.monitoring.views import MountSpace
from orca.model.nodes.facts import RuntimeState
from orca.model.replicas.allocation import Endpoint
from orca.model.replicas.listener import Listener
from orca.model.spec.connectivity import is_isolated
from orca.model.spec.service import ContainerImage, RuntimeKind, ServiceSpec
from orca.model.units import WallMs
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.docker")
RECONNECT_WAIT_S: Final = 2.0
"""How long a deploy waits for an engine that was lost."""
RECONNECT: Final = Backoff(first_s=0.1, max_s=2.0)
"""Kept short: a retry costs only one failed connect, and an engine that starts is detected this quickly."""

OOM_SURVIVAL_S: Final = 3.0
OOM_REPORT_PAUSE_S: Final = 10.0
INSPECT_TIMEOUT_S: Final = 2.0
REMOVAL_TIMEOUT_S: Final = 30.0
FOREIGN_ADDRESS_STOP_S: Final = 2.0
FRESH_S: Final = 3.0
"""A container that was created ahead of its turn has its image and networks checked again only after this long."""
SIGKILL_EXIT_CODE: Final = 137
_VACANT: Final[Mapping[str, Attachment]] = MappingProxyType({})
"""The addresses of a container that is known to have stopped, until its next inspection."""

type Report = Callable[[RuntimeState], None]


class DockerLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits of the Docker runtime; `starts_max` is the number of concurrent creates and starts.

    A start costs the engine 0.25 CPU seconds and also involves waiting; eight at a time was fastest on two cores.
    """

    starts_max: int = 8


class DockerRuntime:
    """Runs containers. The package docstring describes the design."""

    kind = RuntimeKind.DOCKER

    def __init__(
        self,
        cluster: ClusterId,
        node: NodeId,
        clock: Clock,
        *,
        base_url: str | None = None,
        limits: DockerLimits | None = None,
        spool_dir: Path | None = None,
        engine_name: EngineName = lambda _project, _volume: "",
    ) -> None:
        self._cluster, self._node, self._clock = cluster, node, clock
        address = engine_address(base_url)
        self.url = address.url
        self._engine = Engine(address)
        self.calls = SdkPool(address.url, (limits or DockerLimits()).starts_max)
        self._networks = Networks(cluster, self.calls)
        self._volumes = Volumes(cluster, self.calls, engine_name)
        self.compose = ComposeProjects(self.calls)
        self.inventory = ImageInventory(self._engine, self.calls, cluster, node)
        durability = ImageDurability(
            self.storage_directories, None if spool_dir is None else spool_dir / "fetching-images"
        )
        self.images = Images(self._engine, self.calls, self.inventory, durability)
        self.movable_images = ImageTransfer(self._engine, self.calls, durability)
        self.volume_data = DockerVolumeData(
            cluster, self._engine, self.calls, engine_name, self._release_volume, spool_dir=spool_dir
        )
        self.sandbox = Sandbox(cluster, node, self._engine, self.calls)
        self.trial_container = TrialContainer(self.calls, node)
        self.on_warning = Hook[[Workload, str]]()
        """Receives each warning of the engine about a new container, such as a setting that it has dropped."""
        self.pause_lock = PauseLock()
        self.volume_paths = DockerVolumePaths(cluster, self.calls, self._release_volume)
        self._resolv_conf = ResolvConfFiles(None if spool_dir is None else spool_dir / "resolv-conf")
        self.exits = ExitHistory(self._engine, instance_filter(cluster, node))
        self.files = ContainerFiles(self._engine, self._require)
        self.keeper: LayerKeeper | None = None
        self._engine_root = ""
        self._storage_directories: tuple[str, ...] = ()
        self._oom_log = KernelOomLog()
        self._samples = StatsSampler(self._engine)
        self._watch = EngineWatch(self._engine, instance_filter(cluster, node))
        self.images.progressed.subscribe(self._watch.note_activity)
        self._records: dict[AllocationId, Record] = {}
        self._creating: dict[AllocationId, None] = {}
        self._container_names = ContainerNames(self.calls, self._records.values)
        self.neighbours = ContainerAddresses(cluster, self._records.values, self._networks.bridges)
        self._cluster_network: ClusterNetwork | None = None
        self._static: StaticAddresses | None = None
        self._names: ContainerDns | None = None
        self._nursery: trio.Nursery | None = None
        self._version = EngineVersion(version="", api_version="", has_init=False)
        self._has_init = False
        self._state = RuntimeState(kind=self.kind, is_available=False, reason=self.calls.down_reason)
        self._is_reported = False
        self._first_attempt_ended = trio.Event()

    def name_by(self, names: ContainerDns) -> None:
        """Use `names` for the DNS configuration of new containers."""
        self._names = names

    def join_network(self, network: ClusterNetwork) -> None:
        """Make the Docker networks that are created from now on part of `network`."""
        self._cluster_network, self._networks.subnet_source = network, network.subnet_for
        # Concurrent runs of one service share their leases, so one that is being created must count as existing.
        existing = ChainMap[AllocationId, Any](self._records, self._creating)
        self._static = StaticAddresses(self.calls, network.addresses, existing)

    # ---- engine connection

    async def run(self, publish: Publish, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled; see `Runtime.run`."""
        self._is_reported = False
        first_word = trio.Event()

        def report(state: RuntimeState) -> None:
            if not self._is_reported or state != self._state or state.is_available:
                self._is_reported, self._state = True, state
                publish(RuntimeStateChanged(state=state))
                first_word.set()

        async def lead() -> None:
            await first_word.wait()
            task_status.started()

        try:
            with self._oom_log.following():
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    nursery.start_soon(lead)
                    nursery.start_soon(self._report_slow_start, report)
                    nursery.start_soon(self._container_names.run)
                    pause_s = RECONNECT.first_s
                    while True:
                        was_up, lost = await self._follow_engine(nursery, publish, report)
                        self.calls.close(lost)
                        self._first_attempt_ended.set()
                        report(RuntimeState(kind=self.kind, is_available=False, reason=lost))
                        pause_s = RECONNECT.first_s if was_up else RECONNECT.after_s(pause_s)
                        await trio.sleep(pause_s)
        finally:
            self._nursery = None
            self.calls.close("the runtime was stopped")
            self._state = RuntimeState(kind=self.kind, is_available=False, reason=self.calls.down_reason)

    async def wait_for_engine(self) -> str:
        """Give the engine time to connect. Return the reason if it stays unavailable.

        The API responds before the engine does, which on a busy host that has just booted can take many seconds.
        """
        with trio.move_on_after(SLOW_PING_TIMEOUT_S):
            await self._first_attempt_ended.wait()

        # An engine that was restarted is found again by the next attempt.
        with trio.move_on_after(RECONNECT_WAIT_S):
            while not self._state.is_available:  # noqa: ASYNC110
                await trio.sleep(RECONNECT.first_s)
        return "" if self._state.is_available else self._state.reason

    async def _report_slow_start(self, report: Report) -> None:
        """Report the runtime as unavailable in time if the engine is hung or slow."""
        await trio.sleep(CONNECT_TIMEOUT_S)
        if not self._is_reported:
            reason = f"Docker at {self._engine.address.url} did not list its containers within {CONNECT_TIMEOUT_S:g} s"
            report(RuntimeState(kind=self.kind, is_available=False, reason=reason))

    async def _follow_engine(self, nursery: trio.Nursery, publish: Publish, report: Report) -> tuple[bool, str]:
        """Follow the engine until it is lost; return whether it was ever connected, and the reason for the loss."""
        was_up = False
        missing: tuple[str, ...] = ()

        def synced(listed: tuple[ListedContainer, ...]) -> None:
            nonlocal was_up
            was_up = True
            self._take_listing(listed)
            self.calls.open(nursery, self._version.api_version)
            version = self._version.version
            report(RuntimeState(kind=self.kind, is_available=True, version=version, missing_capabilities=missing))
            self._first_attempt_ended.set()

        async def handle(event: EngineEvent) -> None:
            await self._take_event(event, publish)

        url = self._engine.address.url
        try:
            self._version = read_version(await self._watch.connect())
            self._engine.api_version, self._has_init = self._version.api_version, self._version.has_init
            information = await self.system_info()
            missing = missing_capabilities(information)
            self._engine_root = str(information.get("DockerRootDir", "/var/lib/docker"))
            found = await trio.to_thread.run_sync(storage_directories, information, abandon_on_cancel=True)
            self._storage_directories = found or self._storage_directories
            await self._watch.follow(synced, handle)
        except EngineLostError as error:
            return was_up, f"lost the connection to Docker at {url}: {error.reason}"
        except RuntimeUnavailableError as error:
            return was_up, error.message
        except DockerApiError as refusal:
            return was_up, f"Docker at {url} rejected a status request: {refusal.message}"
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            # The server at this address sent no JSON, or JSON of the wrong shape.
            return was_up, f"the server at {url} is not a Docker engine: {error!r}"
        raise AssertionError("the event stream ends only with an error")

    def _take_listing(self, listed: tuple[ListedContainer, ...]) -> None:
        assert self._nursery is not None, "listings arrive only while the runtime is running"
        self._networks.forget()
        found = {entry.allocation: entry for entry in sorted(listed, key=lambda entry: entry.is_running)}
        for record in tuple(self._records.values()):
            entry = found.get(record.allocation)
            if entry is None or entry.container != record.container:
                self._drop(record)
                self._nursery.start_soon(self._networks.remove_unused, record.networks)
        for entry in found.values():
            record = self._records.get(entry.allocation) or self._add(
                entry.allocation, entry.container, entry.networks, entry.labels
            )
            record.is_running = entry.is_running
            record.name = entry.name
            # An engine that shuts down stops its containers in the same way, and those must start again.
            record.is_stopped_by_docker = False
            record.notify()

    async def _take_event(self, event: EngineEvent, publish: Publish) -> None:
        record = self._records.get(event.allocation)
        if event.action == "create" and (record is None or record.is_removed):
            self._add(event.allocation, event.container, event.networks, event.labels)
            return
        if record is None or record.container != event.container:
            return
        match event.action:
            case "start":
                record.is_running, record.is_oom_killed, record.is_displaced = True, False, False
                record.is_stopped_by_docker = False
                self._displace_guests(record)
                publish(InstanceStarted(allocation=record.allocation))
            case "kill":
                # Docker also reports other signals in this way, such as that of a reload.
                if event.signal == record.stop_signal and not record.is_ending:
                    record.is_stopped_by_docker = True
            case "oom":
                record.is_oom_killed = True
                self._report_if_survived(record, publish)
            case "die" if record.is_running:  # a failed start also emits "die"; its caller got the error
                publish(await self._take_exit(record, event.exit_code))
            case "destroy":
                self._drop(record)
                self._container_names.wake()
                publish(InstanceRemoved(allocation=record.allocation))
                assert self._nursery is not None, "events arrive only while the runtime is running"
                self._nursery.start_soon(self._networks.remove_unused, record.networks)
            case _:
                return
        record.notify()

    async def _take_exit(self, record: Record, exit_code: int) -> InstanceExited:
        """Record that the container has exited, and find out why."""
        record.is_running, record.oom_report_at = False, -math.inf
        self._displace_guests(record)
        is_oom_killed = await self._is_oom_killed(record, exit_code)

        detail = OUT_OF_MEMORY if is_oom_killed else ""
        if record.is_displaced:
            exit_code, detail = exit_code or shared_namespaces.DISPLACED_EXIT_CODE, DISPLACED
        return InstanceExited(
            allocation=record.allocation,
            exit_code=exit_code,
            is_oom_killed=is_oom_killed,
            is_stopped_by_docker=record.is_stopped_by_docker,
            detail=detail,
        )

    def _report_if_survived(self, record: Record, publish: Publish) -> None:
        """Report an OOM kill unless the container dies of it. The engine does not say which process was killed."""

        async def report(due_at: float) -> None:
            await trio.sleep_until(due_at)
            if record.is_running and record.oom_report_at == due_at:
                publish(ProcessKilled(allocation=record.allocation))

        assert self._nursery is not None, "events arrive only while the runtime is running"
        if record.is_running and trio.current_time() >= record.oom_report_at + OOM_REPORT_PAUSE_S:
            record.oom_report_at = trio.current_time() + OOM_SURVIVAL_S
            self._nursery.start_soon(report, record.oom_report_at)

    def _displace_guests(self, owner: Record) -> None:
        """Stop the containers that `owner` left in a dead namespace, so that they start again in a live one."""

        async def stop(guest: Record) -> None:
            with suppress(OrcaError, DockerApiError):  # it is already removed, or the engine is down
                await self.calls.end("stop", guest.allocation, lambda client: client.stop(guest.container))

        assert self._nursery is not None, "events arrive only while the runtime is running"
        for guest in shared_namespaces.displaced_by(owner, self._records.values()):
            guest.is_ending = guest.is_displaced = True
            self._nursery.start_soon(stop, guest)

    async def _is_oom_killed(self, record: Record, exit_code: int) -> bool:
        """Return whether the container was OOM-killed, inspecting it after an unexpected SIGKILL."""
        if record.is_oom_killed or exit_code != SIGKILL_EXIT_CODE or record.is_ending:
            return record.is_oom_killed and exit_code != 0
        if self._oom_log.has_killed(record.container):
            return True
        target = self._engine.target(f"/containers/{record.container}/json")
        try:
            return read_instance(await self._engine.get_json(target, timeout_s=INSPECT_TIMEOUT_S)).is_oom_killed
        except OrcaError, DockerApiError:
            return False

    def _add(
        self, allocation: AllocationId, container: str, networks: tuple[str, ...], labels: Mapping[str, str]
    ) -> Record:
        old = self._records.get(allocation)
        if old is not None:
            self._drop(old)
        record = self._records[allocation] = Record(allocation, container, networks, labels)
        self._networks.users.update(networks)
        return record

    def _drop(self, record: Record) -> None:
        record.is_removed, record.is_running = True, False
        if self._records.get(record.allocation) is record:
            del self._records[record.allocation]
            self._networks.users.subtract(record.networks)
        record.notify()

    def state(self) -> RuntimeState:
        """Return the runtime's availability."""
        return self._state

    async def live_containers(self) -> list[LiveContainer]:
        """Return the containers that have processes on this host. It works without the engine."""
        known = {}
        for record in self._records.values():
            service = ServiceId(record.labels.get(LABEL_SERVICE, ""))
            known[record.container] = LiveContainer(record.container, record.allocation, service)
        return await trio.to_thread.run_sync(find_live_containers, self._node, known, abandon_on_cancel=True)

    # ---- changes

    def storage_directories(self) -> tuple[str, ...]:
        """Return where the engine keeps its data, as of the last connection to it."""
        return self._storage_directories

    async def firewall_backend(self) -> str:
        """Return the engine's firewall backend, such as "iptables" or "nftables+firewalld"; empty if it is unknown."""
        told = await self.system_info()
        backend = told.get("FirewallBackend")
        return str(backend.get("Driver", "")) if isinstance(backend, dict) else "iptables" if told else ""

    async def published_ports(self) -> list[PublishedPort]:
        """Return the published ports of all containers on the engine. Raises RuntimeUnavailableError."""
        return await self._list("list_published_ports", published_ports)

    async def running_containers(self, node: NodeId) -> list[Neighbour]:
        """Return all running containers, and say which are replicas of `node`. Raises RuntimeUnavailableError."""
        return await self._list("list_neighbours", lambda client: neighbours(client, node))

    async def publisher_of(self, port: int) -> Publisher | None:
        """Return the running container that publishes a TCP port. Raises RuntimeUnavailableError."""
        return next(iter(await self._list("list_publishers", lambda client: publishers(client, port))), None)

    async def _list[Listed](self, name: str, read: Callable[[Any], list[Listed]]) -> list[Listed]:
        try:
            return await self.calls.query(name, read)
        except DockerApiError as refusal:
            raise RuntimeUnavailableError(f"Docker cannot list its containers: {refusal.message}") from refusal

    async def system_info(self) -> dict[str, object]:
        """Return the engine's "SystemInfo"; empty if it is unknown."""
        try:
            told = await self._engine.get_json("/info", timeout_s=INSPECT_TIMEOUT_S)
        except (RuntimeUnavailableError, DockerApiError, *UNREADABLE):
            return {}
        return told if isinstance(told, dict) else {}

    async def prepare(self, workload: Workload, progress: Progress) -> None:
        """Ensure that the image is on this node. Raises ImageNotFoundError."""
        known = self._records.get(workload.allocation)
        if known is None or not known.is_fresh:
            await self.fetch_image(workload.spec, progress)

    async def fetch_image(self, spec: ServiceSpec, progress: Progress) -> None:
        """Like `prepare`, for a replica that is not placed here yet."""
        source = spec.source
        if not isinstance(source, ContainerImage):
            raise InvalidRequestError(f"{spec.id} is a Wasm module; Docker runs container images")
        self.calls.require_open()
        assert self._nursery is not None, "calls are allowed only while the runtime is running"
        await self.images.prepare(self._nursery, source.image, pin_of(spec), source.pull, spec.project, progress)

    async def create(self, workload: Workload) -> None:
        """Create the container without starting it."""
        self.calls.require_open()
        known = self._records.get(workload.allocation)
        if known is not None and not known.is_removed:
            has_lost_owner = shared_namespaces.has_lost_owner(known, self._records.values())
            if not has_lost_owner and (known.is_fresh or await self._renew_addresses(known, workload)):
                return
            await self.remove(workload.allocation)
        volumes = await self._volumes.ensure(workload.spec)
        wanted = networks_of(workload.spec)
        async with self._networks.in_use(wanted):
            names = await self._networks.ensure(workload.spec)
            self._creating[workload.allocation] = None
            try:
                await self._create(workload, names, volumes)
            finally:
                self._creating.pop(workload.allocation, None)

    async def _renew_addresses(self, record: Record, workload: Workload) -> bool:
        """Prepare a stopped container for its next start. Return False if it has to be created again."""
        if self._static is None or not record.networks or record.is_running:
            return True
        record.leased = frozenset()
        addresses = await self._static.renew(workload, record)
        if len(addresses) < len(record.networks):  # one was pruned while the container was stopped
            self._networks.forget()
            if await self._networks.ensure(workload.spec) != record.networks:
                return False
            addresses = await self._static.renew(workload, record)
        record.leased = frozenset(filter(addresses.get, addresses))
        return True

    async def _create(self, workload: Workload, names: tuple[str, ...], volumes: dict[str, str]) -> None:
        async with self._networks.in_use(names):
            addresses = {} if self._static is None else await self._static.lease(workload, names)
            body = create_body(workload, names, volumes, has_init=self._has_init, addresses=addresses)
            body["Labels"][LABEL_NAME] = self._container_names.choose(workload)
            if (pin := pin_of(workload.spec)).digest:
                body["Image"] = await self.images.pinned_id(image_of(workload.spec), pin)
            shared_namespaces.join_owners(body, workload, self._records.values())
            if owner := shared_namespaces.joined_network(body, self._records.values()):
                await trio.to_thread.run_sync(self._resolv_conf.share, owner, body["HostConfig"])
            elif self._names is not None and self._networks.allow_discovery(names):
                spec = workload.spec
                body["HostConfig"].update(resolver_body(await self._names.resolving(spec), spec))
                silent_server = await self._networks.last_address(names[0]) if is_isolated(spec) and names else ""
                mount_file = partial(self._resolv_conf.mount, silent_server=silent_server)
                await trio.to_thread.run_sync(mount_file, workload.allocation, body["HostConfig"])
            if self._cluster_network is not None:
                await self._cluster_network.prepare_start(workload.spec.project)
            try:
                container, warnings = await self.calls.change(
                    "create",
                    workload.allocation,
                    lambda client: container_operations.create(
                        client, workload, body, endpoints_of(workload, names, addresses)
                    ),
                )
            except DockerApiError as refusal:
                if self._resolv_conf.caused(workload.allocation, refusal):
                    await self._create(workload, names, volumes)
                    return
                raise as_error(refusal, f"create replica {workload.allocation} of {workload.service}") from refusal
            for warning in warnings:
                self.on_warning(workload, warning)
            record = self._records.get(workload.allocation)
            if record is None or record.container != container:
                record = self._add(workload.allocation, container, names, body["Labels"])
            record.workload, record.leased = workload, frozenset(filter(addresses.get, addresses))
            record.fresh_until = trio.current_time() + FRESH_S

    async def start(self, allocation: AllocationId) -> None:
        """Start the container, or restart it if it has exited."""
        await self._start_or_repair(allocation, self._start)

    @asynccontextmanager
    async def start_attached(self, allocation: AllocationId, request: ExecRequest) -> AsyncIterator[ExecSession]:
        """Start the container; see `AttachableRuntime`."""
        sessions: list[ExecSession] = []
        async with AsyncExitStack() as stack:

            async def attach_and_start(record: Record) -> None:
                # A repair may have replaced the container, so each attempt attaches again.
                command = await stack.enter_async_context(open_attachment(self._engine, record, request))
                sessions.append(await stack.enter_async_context(client_session(command, record.container)))
                await self._start(record)

            await self._start_or_repair(allocation, attach_and_start)
            await sessions[-1].resize(request.rows, request.columns)
            yield sessions[-1]

    async def _start_or_repair(self, allocation: AllocationId, start: Callable[[Record], Awaitable[None]]) -> None:
        record = self._require(allocation)
        has_hooks = record.labels.get(LABEL_POST_START) and not record.is_running
        try:
            try:
                await start(record)
            except DockerApiError as refusal:
                record = await self._repair(record, refusal)
                await start(record)
        except DockerApiError as refusal:
            raise self._convert_error(record, "start", refusal) from refusal
        record.workload = None
        if has_hooks:
            await self.endpoints(allocation)  # service discovery must know the container before a hook uses it
            if failure := await run_hooks(self.calls, record, LABEL_POST_START, POST_START_S):
                await self.remove(allocation)
                raise RuntimeFailedError(f"the post_start {failure}")

    async def _start(self, record: Record) -> None:
        record.is_ending, record.fresh_until = False, -math.inf
        record.is_stopped_by_docker = False
        if self.keeper is not None:
            await self.keeper.before_start(record.allocation)
        self._oom_log.forget(record.container)
        await self._container_names.claim(record)
        await self._vacate_addresses(record)
        if self._cluster_network is not None:
            await self._cluster_network.prepare_run()
        # An engine that shuts down stops its containers and refuses new connections, but still serves the SDK's open
        # ones. A start would then be cut off at any point, or hold up the shutdown.
        async with self.calls.interruptible():
            await self._watch.ping(SLOW_PING_TIMEOUT_S)
        await self.calls.change("start", record.allocation, lambda client: client.start(record.container))

    async def _vacate_addresses(self, starting: Record) -> None:
        """If Docker chooses an address for `starting`, first stop all traffic to the addresses that it could reuse."""
        is_leased = bool(starting.networks) and starting.leased.issuperset(starting.networks)
        if self._cluster_network is None or is_leased:
            return
        known = [(one, one.addresses) for one in self._records.values()]
        running = {one.allocation for one in await self._watch.list_containers() if one.is_running}
        for record, addresses in known:
            if record.allocation not in running and record.addresses is addresses:
                record.addresses = _VACANT
        await self._cluster_network.withdraw(lambda: [one.allocation for one, _ in known if one.addresses is _VACANT])

    async def _repair(self, record: Record, refusal: DockerApiError) -> Record:
        """Fix a leftover task, or a missing init, resolv.conf or network; re-raise `refusal` for other causes."""
        if refusal.has_leftover_task() and not await kill_leftover_processes(record.container):
            raise refusal  # a new container would share its volumes with them
        if refusal.has_leftover_task() or self._resolv_conf.caused(record.allocation, refusal):
            await self.remove(record.allocation)
            if record.workload is None:
                raise refusal  # the next attempt creates it again
            await self.create(record.workload)
            return self._require(record.allocation)
        if refusal.is_missing_init(self._version.init_binary) and record.workload is not None:
            self._has_init = False
            workload = record.workload
            await self.remove(record.allocation)
            await self.create(workload)
            return self._require(record.allocation)
        if refusal.is_missing_network() and record.networks:
            self._networks.forget()
            await self.calls.change(
                "repair_networks",
                record.allocation,
                lambda client: container_operations.reconnect(client, record.container, record.networks, self._cluster),
            )
            return record
        raise refusal

    async def stop(self, allocation: AllocationId, timeout_s: float) -> None:
        """Stop the container, killing it after `timeout_s`, rounded up to whole seconds."""
        record = self._require(allocation)
        record.is_ending = True
        patience_s = math.ceil(timeout_s)
        if record.labels.get(LABEL_PRE_STOP) and record.is_running:
            began = trio.current_time()
            if failure := await run_hooks(self.calls, record, LABEL_PRE_STOP, timeout_s):
                _log.warning("a pre_stop hook failed", allocation=allocation, reason=failure)
            patience_s = max(0, math.ceil(timeout_s - (trio.current_time() - began)))
        try:
            await self.calls.end("stop", allocation, lambda client: client.stop(record.container, timeout=patience_s))
        except DockerApiError as refusal:
            raise self._convert_error(record, "stop", refusal) from refusal

    async def remove(self, allocation: AllocationId) -> None:
        """Remove the container, killing it if it runs. Volumes that hold data are kept."""
        self.calls.require_open()
        if self.keeper is not None:
            await self.keeper.before_removal(allocation)
        record = self._records.get(allocation)
        if record is not None:
            record.is_ending = True
        known = None if record is None else record.container
        labels = [*instance_filter(self._cluster, self._node), f"orca.allocation={allocation}"]
        try:
            with deadline(REMOVAL_TIMEOUT_S, f"Docker did not remove replica {allocation}"):
                await self.calls.end(
                    "remove", allocation, lambda client: container_operations.remove(client, known, labels)
                )
        except DockerApiError as refusal:
            raise as_error(refusal, f"remove replica {allocation}") from refusal
        await trio.to_thread.run_sync(self._resolv_conf.remove, allocation)
        record = self._records.get(allocation)
        if record is not None:
            record.is_removed = True
            record.notify()

    async def _release_volume(self, name: str) -> None:
        """Remove this node's stopped containers that mount a volume. Their own files are saved for their next start."""
        wanted = {"volume": name, "label": instance_filter(self._cluster, self._node)}
        for container in await self._list("list_users", lambda client: client.containers(all=True, filters=wanted)):
            record = self._records.get(container["Labels"][LABEL_ALLOCATION])
            if record is not None and not record.is_running:
                await self.remove(record.allocation)

    async def retire_sqlite_logs(self, source: str) -> None:
        """Set aside the logs that stopped containers have for the restored database at the host path `source`.

        They are renamed on the host, because Docker cannot copy from a container while one of its mounts is missing.
        If the node cannot reach a container's layer, it removes that container instead.
        """
        wanted = {"label": instance_filter(self._cluster, self._node)}
        for container in await self._list("list_users", lambda client: client.containers(all=True, filters=wanted)):
            record = self._records.get(container["Labels"][LABEL_ALLOCATION])
            mounts = container.get("Mounts") or ()
            targets = [mount["Destination"] for mount in mounts if mount.get("Source") == source and mount.get("RW")]
            if record is None or record.is_running or not targets:
                continue

            layer = (await self.own_files(record.allocation)).layer
            if layer is None:
                await self.remove(record.allocation)  # all of its own files are then set aside
                continue
            for target in targets:
                await trio.to_thread.run_sync(retire_logs, layer, target, mounts)

    # ---- queries

    def _require(self, allocation: AllocationId) -> Record:
        self.calls.require_open()
        record = self._records.get(allocation)
        if record is None or record.is_removed:
            raise InstanceNotFoundError(f"Docker has no container for replica {allocation} on this node")
        return record

    def _convert_error(self, record: Record, verb: str, refusal: DockerApiError) -> OrcaError:
        if refusal.is_missing_container():
            record.is_removed = True
        return as_error(refusal, f"{verb} replica {record.allocation}")

    async def list_instances(self) -> tuple[Instance, ...]:
        """Return all containers of this cluster and node."""
        async with self.calls.interruptible():
            try:
                listed = await self._watch.list_containers()
            except DockerApiError as refusal:
                raise as_error(refusal, "list the containers") from refusal
        found: dict[AllocationId, Instance] = {}

        async def look(entry: ListedContainer) -> None:
            try:
                reply = await self._inspect(entry.container)
            except DockerApiError:
                return  # It was removed after it was listed.
            if entry.is_running or entry.allocation not in found:
                found[entry.allocation] = self._read_instance(reply)

        async with trio.open_nursery() as nursery:
            for entry in listed:
                nursery.start_soon(look, entry)
        return tuple(found[allocation] for allocation in sorted(found))

    async def _inspect(self, container: str) -> dict[str, Any]:
        reply: dict[str, Any] = await self.calls.query("inspect", lambda client: client.inspect_container(container))
        return reply

    async def _inspect_record(self, allocation: AllocationId) -> dict[str, Any]:
        record = self._require(allocation)
        try:
            return await self._inspect(record.container)
        except DockerApiError as refusal:
            raise self._convert_error(record, "inspect", refusal) from refusal

    async def status(self, allocation: AllocationId) -> Instance:
        """Return the status of one container."""
        return self._read_instance(await self._inspect_record(allocation))

    def _read_instance(self, reply: dict[str, Any]) -> Instance:
        """Convert an inspected container, adding what only the engine's events and the kernel's log show."""
        instance = read_instance(reply)
        record = self._records.get(instance.allocation)
        if record is not None and record.is_stopped_by_docker:
            return msgspec.structs.replace(instance, is_stopped_by_docker=True)
        if instance.exit_code == SIGKILL_EXIT_CODE and self._oom_log.has_killed(reply["Id"]):
            return msgspec.structs.replace(instance, is_oom_killed=True, detail=OUT_OF_MEMORY)
        return instance

    async def running_image(self, allocation: AllocationId) -> LocalImage | None:
        """Return the image that a container was created from, wherever its tag points now."""
        return await self.inventory.inspect((await self._inspect_record(allocation))["Image"])

    async def listeners(self, allocation: AllocationId) -> tuple[Listener, ...] | None:
        """Return a running container's TCP listeners, or None if they are unknown or those of the host."""
        reply = await self._inspect_record(allocation)
        pid = reply["State"].get("Pid")
        if not pid or (reply.get("HostConfig") or {}).get("NetworkMode") == "host":
            return None
        return await trio.to_thread.run_sync(read_listeners, pid, reply["Id"])

    async def mount_space(self, allocation: AllocationId, targets: tuple[str, ...]) -> tuple[MountSpace, ...]:
        """Return the size and free space of a container's mounts at `targets`."""
        return await read_mount_space(await self._inspect_record(allocation), targets)

    def stopped_containers(self, service: ServiceId) -> list[AllocationId]:
        """Return the replicas of `service` whose containers exist, but do not run."""
        stopped = (record for record in self._records.values() if not (record.is_running or record.is_removed))
        return [record.allocation for record in stopped if record.labels.get(LABEL_SERVICE) == service]

    async def has_run(self, allocation: AllocationId) -> bool:
        """Return whether a container has ever started."""
        if self._require(allocation).workload is not None:
            return False  # this daemon has created it, so no inspection is needed
        return (await self.status(allocation)).state is not InstanceState.CREATED

    async def own_files(self, allocation: AllocationId) -> OwnFiles:
        """Return the place of the files that a container has written outside its mounts."""
        container = await self._inspect_record(allocation)
        record = self._require(allocation)
        if record.layer is None:
            try:
                record.layer = await find_layer(self._engine, container, self._engine_root)
            except DockerApiError as refusal:
                raise self._convert_error(record, "find the files of", refusal) from refusal
        return OwnFiles(container=container, layer=record.layer)

    async def endpoints(self, allocation: AllocationId) -> tuple[Endpoint, ...]:
        """Return the container's ports at its bridge address; empty unless it is running."""
        reply = await self._inspect_record(allocation)
        record = self._require(allocation)
        record.stop_signal = read_stop_signal(reply)
        addresses = read_addresses(reply)
        await self._adopt_addresses(record, [one.address for one in addresses.values()])
        record.addresses = addresses
        if self._names is not None:
            self._names.need()
        if (owner := shared_namespaces.network_owner(record)) is None:
            return read_endpoints(reply)
        try:
            return read_endpoints(reply, await self._inspect(owner))
        except DockerApiError:
            return ()  # the owner is being replaced

    async def _adopt_addresses(self, record: Record, addresses: list[str]) -> None:
        """Stop a container of an earlier release that was started by hand and got another service's address."""
        if self._cluster_network is None:
            return
        if foreign := await self._cluster_network.addresses.adopt(record.allocation, addresses):
            await self.stop(record.allocation, FOREIGN_ADDRESS_STOP_S)
            raise RuntimeFailedError(f"replica {record.allocation} was stopped: {foreign} belongs to another service")

    async def log_files(self, allocation: AllocationId) -> DockerLogFiles | None:
        """Return the files of the container's log, if it has been started and this process can read them."""
        return await trio.to_thread.run_sync(readable_log_files, await self._inspect_record(allocation))

    @asynccontextmanager
    async def logs(
        self, allocation: AllocationId, *, follow: bool = False, tail: int | None = None, since_ms: WallMs | None = None
    ) -> AsyncIterator[AsyncIterator[LogLine]]:
        """Stream the container's log; see `Runtime.logs`."""
        record = self._require(allocation)
        generator = read_lines(
            self._engine, record, now_ms=self._clock.wall(), follow=follow, tail=tail, since_ms=since_ms
        )
        async with aclosing(generator) as lines:
            yield lines

    @asynccontextmanager
    async def exec(self, allocation: AllocationId, request: ExecRequest) -> AsyncIterator[ExecSession]:
        """Run a command in the container."""
        await self.pause_lock.wait(allocation)
        record = self._require(allocation)
        async with open_exec(self._engine, self.calls, allocation, record.container, request) as command:
            if request.has_client:
                async with client_session(command, record.container, command.id) as session:
                    yield session
            else:
                yield command

    async def stats(self, allocation: AllocationId) -> InstanceStats:
        """Return a sample of the container's resource usage."""
        record = self._require(allocation)
        try:
            async with self.calls.interruptible():
                reply = await self._samples.take(record.container)
        except DockerApiError as refusal:
            raise self._convert_error(record, "measure", refusal) from refusal
        return read_stats(allocation, self._clock.wall(), reply)

    def build(
        self, files: BinaryIO | Path | ContextTree, request: ImageBuild
    ) -> AbstractAsyncContextManager[AsyncIterator[str]]:
        """Build an image on this node from its context, or a tar of it; see `Images.build`."""
        return self.images.build(files, request)
