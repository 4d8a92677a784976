"""`WasmRuntime`: implements the runtime interface with the engine, guests and listeners."""

import contextlib
import shutil
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import trio

from node.runtime.bind_sources import BindSources
from node.runtime.interface import (
    ExecRequest,
    ExecSession,
    Instance,
    InstanceExited,
    InstanceRemoved,
    InstanceStarted,
    InstanceState,
    InstanceStats,
    LogLine,
    LogStream,
    Progress,
    Publish,
    RuntimeStateChanged,
    Workload,
)
from node.runtime.wasm.attached_command import AttachedCommand
from node.runtime.wasm.engine import Program, WasmEngine, installed_version
from node.runtime.wasm.guest_output_channel import Handler
from node.runtime.wasm.guest_setup import MEMORY_BYTES_DEFAULT, Setup
from node.runtime.wasm.guest_threads import Call, Outcome, Output, Pool, StopReason
from node.runtime.wasm.http_server import Limits, Listener
from node.runtime.wasm.logs import AllocationLog
from node.runtime.wasm.mounts import prepare_mounts
from node.runtime.wasm.request_handlers import WagiHandler
from node.runtime.wasm.wasi_command_runner import EXIT_ABANDONED, EXIT_STOPPED, define_host, run_core
from orca.errors import (
    ConflictError,
    InstanceNotFoundError,
    InvalidRequestError,
    ModuleInvalidError,
    OrcaError,
    RuntimeFailedError,
    RuntimeUnavailableError,
)
from orca.host import safe_paths
from orca.model.ids import AllocationId, BlobDigest, ClusterId, NodeId
from orca.model.network.allowed_hosts import AllowedHosts
from orca.model.nodes.facts import RuntimeState
from orca.model.replicas.allocation import Endpoint, PrepareProgress
from orca.model.spec.job_derivation import EVENT_VARIABLE
from orca.model.spec.service import MountKind, Protocol, RuntimeKind, ServiceSpec, WasmModule, WasmWorld
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock

if TYPE_CHECKING:
    from node.runtime.wasm.guest_network import ClusterAccess, GuestNetwork

_CHORE_THREADS_MAX: Final = 4
_INSTANTIATE_S_MIN: Final = 30.0
_LOG_AGE_S_MAX: Final = 7 * 86400.0
_END_GRACE_S: Final = 2.0
_LOOPBACK: Final = "127.0.0.1"
_PORT_WITHOUT_SPEC: Final = 80
_PAGE_BYTES: Final = 65536


class _Record:
    """The configuration and state of one instance."""

    def __init__(self, workload: Workload, program: Program, world: WasmWorld, log: AllocationLog) -> None:
        self.workload = workload
        self.program = program
        self.world = world
        self.log = log
        self.state = InstanceState.CREATED
        self.started_at_ms: WallMs | None = None
        self.exit_code: int | None = None
        self.is_oom_killed = False
        self.detail = ""
        self.endpoints: tuple[Endpoint, ...] = ()
        self.listener: Listener | None = None
        self.call: Call | None = None
        self.attached: AttachedCommand | None = None
        self.is_stopping = False
        self.ended = trio.Event()
        self.start_lock = trio.Lock()
        self.cpu_ns = 0
        self.memory_bytes = 0

    def instance(self) -> Instance:
        """Return the public status of the instance."""
        return Instance(
            allocation=self.workload.allocation,
            service=self.workload.service,
            revision=self.workload.revision,
            template=self.workload.template,
            state=self.state,
            started_at_ms=self.started_at_ms,
            exit_code=self.exit_code,
            is_oom_killed=self.is_oom_killed,
            detail=self.detail,
            fence=self.workload.fence,
            slot=self.workload.slot,
        )


class WasmRuntime:
    """Runs WebAssembly in this process.

    `cache_dir` holds machine code, logs and scratch directories, and `volumes_dir` (by default next to it) the named
    volumes. `read_blob` returns a module's path; it runs in a worker thread and may block.
    """

    kind = RuntimeKind.WASM

    def __init__(
        self,
        cluster: ClusterId,
        node: NodeId,
        clock: Clock,
        *,
        cache_dir: Path,
        read_blob: Callable[[BlobDigest], Path],
        volumes_dir: Path | None = None,
        binds: BindSources | None = None,
    ) -> None:
        self._cluster = cluster
        self._node = node
        self._clock = clock
        self._read_blob = read_blob
        self.logs_dir = cache_dir / "logs"
        self._scratch_dir = cache_dir / "scratch"
        self._volumes_dir = volumes_dir or cache_dir.parent / "volumes"
        self._binds = binds or BindSources(self._volumes_dir.parent)
        self._version = installed_version()
        self._engine = WasmEngine(cache_dir / "aot", define_host)
        self._chores = Pool("orca-wasm-chores", _CHORE_THREADS_MAX)
        self.cluster_access: ClusterAccess | None = None
        """How guests reach other services; set once the node's network exists."""
        self._records: dict[AllocationId, _Record] = {}
        self.in_process_replicas: dict[AllocationId, Listener] = {}
        """Listeners that callers in this process can invoke without a connection."""
        self._nursery: trio.Nursery | None = None
        self._publish: Publish = lambda _event: None

    def state(self) -> RuntimeState:
        """Report the runtime as available if wasmtime is installed, without importing it."""
        if self._version is None:
            reason = "the Python package wasmtime is not installed"
            return RuntimeState(kind=RuntimeKind.WASM, is_available=False, reason=reason)
        return RuntimeState(kind=RuntimeKind.WASM, is_available=True, version=self._version)

    async def run(self, publish: Publish, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled, then stop all instances."""
        self._publish = publish
        await trio.to_thread.run_sync(_tidy, self.logs_dir, self._scratch_dir)
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                publish(RuntimeStateChanged(state=self.state()))
                task_status.started()
                await trio.sleep_forever()
        finally:
            self._nursery = None
            for record in self._records.values():
                if record.call is not None:
                    record.call.interrupt(StopReason.STOPPED)
            self._records.clear()

    async def prepare(self, workload: Workload, progress: Progress) -> None:
        """Compile the module or load it from the cache. Raises `ModuleInvalidError`."""
        progress(PrepareProgress(step="compile"))
        await self._load(workload)
        progress(PrepareProgress(step="compile", current=1, total=1))

    async def create(self, workload: Workload) -> None:
        """Create the instance without starting it."""
        if workload.allocation in self._records:
            return
        program, world = await self._load(workload)
        directory = self.logs_dir / workload.allocation
        log = await trio.to_thread.run_sync(AllocationLog, directory, workload.spec.log, self._clock.wall)
        if workload.allocation not in self._records:
            self._records[workload.allocation] = _Record(workload, program, world, log)

    async def start(self, allocation: AllocationId) -> None:
        """Open the listener, or run the command in its own thread."""
        record = self._find(allocation)
        async with record.start_lock:
            if record.state is InstanceState.RUNNING and record.is_stopping:
                await record.ended.wait()
            if record.state is InstanceState.RUNNING or self._records.get(allocation) is not record:
                return
            nursery = self._running_nursery()
            setup = await self._make_setup(record)
            listener: Listener | None = None
            try:
                if record.world is not WasmWorld.COMMAND:
                    listener = await self._make_listener(record, setup)
                    record.endpoints = await _bind(listener, record.workload.spec)
            except BaseException:
                if listener is not None:
                    listener.close_sockets()
                raise
            # No checkpoints below, so a cancelled start is all or nothing.
            record.listener, record.is_stopping, record.ended = listener, False, trio.Event()
            record.exit_code, record.is_oom_killed, record.detail = None, False, ""
            record.state, record.started_at_ms = InstanceState.RUNNING, self._clock.wall()
            self._publish(InstanceStarted(allocation=allocation))
            if listener is not None:
                self.in_process_replicas[allocation] = listener
                nursery.start_soon(listener.serve)
            else:
                self._start_command(record, setup)

    @asynccontextmanager
    async def start_attached(self, allocation: AllocationId, request: ExecRequest) -> AsyncIterator[ExecSession]:
        """Run the command; see `AttachableRuntime`. It is stopped when the context ends."""
        record = self._find(allocation)
        if request.tty or record.world is not WasmWorld.COMMAND:
            raise InvalidRequestError("a Wasm module can be attached only as a command, and without a TTY")
        await self.start(allocation)
        if record.attached is None:
            raise InstanceNotFoundError(f"replica {allocation} was removed before it started")
        async with record.attached.connected():
            if not request.stdin:
                await record.attached.close_stdin()
            yield record.attached

    async def stop(self, allocation: AllocationId, timeout_s: float) -> None:
        """Give in-flight requests `timeout_s` to finish.

        A command is interrupted immediately, because WASI has no signals.
        """
        record = self._find(allocation)
        if record.state is not InstanceState.RUNNING:
            await trio.lowlevel.checkpoint()
            return
        if not record.is_stopping:
            record.is_stopping = True
            self._running_nursery().start_soon(self._end, record, record.ended, timeout_s)
        await record.ended.wait()

    async def remove(self, allocation: AllocationId) -> None:
        """Stop the instance and delete it and its log."""
        record = self._records.get(allocation)
        if record is None:
            await trio.lowlevel.checkpoint()
            return
        if record.state is InstanceState.RUNNING:
            if record.listener is not None:
                record.listener.abort_drain()
            await self.stop(allocation, 0.0)
        if self._records.get(allocation) is not record:
            return
        del self._records[allocation]
        self._publish(InstanceRemoved(allocation=allocation))
        with trio.CancelScope(shield=True):  # quick; an orphaned log would stay for days
            await trio.to_thread.run_sync(record.log.remove)

    async def list_instances(self) -> tuple[Instance, ...]:
        """Return the instances created by this process."""
        await trio.lowlevel.checkpoint()
        return tuple(record.instance() for record in self._records.values())

    async def status(self, allocation: AllocationId) -> Instance:
        """Return the status of one instance."""
        await trio.lowlevel.checkpoint()
        return self._find(allocation).instance()

    async def endpoints(self, allocation: AllocationId) -> tuple[Endpoint, ...]:
        """Return one endpoint per TCP port of the spec, all on one listener; none for a command.

        A spec without ports gets port 80.
        """
        await trio.lowlevel.checkpoint()
        record = self._find(allocation)
        return record.endpoints if record.state is InstanceState.RUNNING else ()

    def logs(
        self, allocation: AllocationId, *, follow: bool = False, tail: int | None = None, since_ms: WallMs | None = None
    ) -> AbstractAsyncContextManager[AsyncIterator[LogLine]]:
        """Stream the instance's log; see `Runtime.logs`."""
        return self._open_logs(allocation, follow, tail, since_ms)

    @asynccontextmanager
    async def _open_logs(
        self, allocation: AllocationId, follow: bool, tail: int | None, since_ms: WallMs | None
    ) -> AsyncIterator[AsyncIterator[LogLine]]:
        log = self._find(allocation).log
        async with aclosing(log.lines(follow=follow, tail=tail, since_ms=since_ms)) as lines:
            yield lines

    def exec(self, allocation: AllocationId, request: ExecRequest) -> AbstractAsyncContextManager[ExecSession]:
        """Raise `InvalidRequestError`, because Wasm instances do not support exec."""
        self._find(allocation)
        raise InvalidRequestError(
            f"cannot run {' '.join(request.command)!r} in {allocation}: it is a Wasm module, which has no shell "
            "or other programs; use `orca logs` to see its output"
        )

    async def stats(self, allocation: AllocationId) -> InstanceStats:
        """Return the CPU time of finished runs, the memory of the last one, and active runs as `processes`."""
        await trio.lowlevel.checkpoint()
        record = self._find(allocation)
        listener = record.listener
        is_running = record.state is InstanceState.RUNNING
        memory_bytes = (listener.memory_bytes if listener is not None else 0) or record.memory_bytes or _PAGE_BYTES
        return InstanceStats(
            allocation=allocation,
            at_ms=self._clock.wall(),
            cpu_ns=record.cpu_ns + (listener.cpu_ns if listener is not None else 0),
            memory_bytes=memory_bytes if is_running else 0,
            memory_bytes_max=_memory_limit(record.workload.spec),
            received_bytes=listener.received_bytes if listener is not None else 0,
            sent_bytes=listener.sent_bytes if listener is not None else 0,
            processes=(listener.in_flight if listener is not None else 1) if is_running else 0,
        )

    def _find(self, allocation: AllocationId) -> _Record:
        record = self._records.get(allocation)
        if record is None:
            raise InstanceNotFoundError(f"the Wasm runtime on {self._node} has no instance of replica {allocation}")
        return record

    def _running_nursery(self) -> trio.Nursery:
        if self._nursery is None:
            raise RuntimeUnavailableError("the Wasm runtime on this node is not running")
        return self._nursery

    async def _load(self, workload: Workload) -> tuple[Program, WasmWorld]:
        source = workload.spec.source
        if not isinstance(source, WasmModule):
            raise RuntimeFailedError(f"{workload.service} is a container; the Wasm runtime runs modules only")
        if self._version is None:
            raise RuntimeUnavailableError(self.state().reason)
        name = source.name or str(workload.service)
        try:
            path = await trio.to_thread.run_sync(self._read_blob, source.module, abandon_on_cancel=True)
            program = await self._engine.load(source.module, path)
            # Earlier releases started such components, and a replica that has a log here ran before the upgrade.
            if program.linker and program.linker.unsupported and not (self.logs_dir / workload.allocation).exists():
                raise ModuleInvalidError(
                    f"the component imports {', '.join(program.linker.unsupported)[:500]}, which Orca does not "
                    "provide; remove the import, or compose the component with one that exports it"
                )
            return program, resolve_world(program, workload.spec)
        except ModuleInvalidError as error:
            raise ModuleInvalidError(f"{name}: {error.message}") from error
        except OrcaError:
            raise
        except (OSError, LookupError) as error:
            raise ModuleInvalidError(f"{name}: module {source.module} is not on this node: {error}") from error

    async def _make_setup(self, record: _Record) -> Setup:
        workload = record.workload
        source = _module_of(workload)
        scratch = self._scratch_dir / workload.allocation
        sources = [one.source for one in workload.spec.mounts if one.kind is MountKind.BIND]
        try:
            await self._binds.record(workload.spec)
            binds = {path: await self._binds.resolve(path, is_strict=True) for path in sources}
        except ConflictError as error:
            raise RuntimeFailedError(error.message) from error
        mounts = await trio.to_thread.run_sync(prepare_mounts, workload, binds, self._volumes_dir, scratch)
        has_client_input = workload.attachment is not None and workload.attachment.stdin
        return Setup(
            args=(source.name or workload.spec.name, *source.args),
            env=workload.environment,
            stdin=b"" if has_client_input else workload.environment.get(EVENT_VARIABLE, "").encode(),
            mounts=mounts,
            memory_bytes_max=_memory_limit(workload.spec),
        )

    def _note(self, record: _Record) -> Callable[[str], None]:
        return lambda text: self._chores.submit(lambda: record.log.note(text))

    def _make_network(self, record: _Record) -> GuestNetwork:
        from node.runtime.wasm.guest_network import GuestNetwork

        allowed = AllowedHosts(_module_of(record.workload).allowed_hosts)
        nursery = self._running_nursery()
        workload = record.workload
        return GuestNetwork(
            workload.allocation, workload.spec, allowed, self.cluster_access, nursery, self._note(record)
        )

    async def _make_listener(self, record: _Record, setup: Setup) -> Listener:
        source = _module_of(record.workload)
        handler: Handler
        if record.world is WasmWorld.HTTP:
            handler = await self._make_http_handler(record, setup)
        else:
            handler = WagiHandler(record.program, setup, record.log)
        limits = Limits(request_timeout_s=source.request_timeout_s)
        pool = Pool("orca-wasm-guest", limits.runs_max)  # its own, so that slow guests delay no other replica
        return Listener(handler, pool, self._engine.ticker, self._note(record), limits)

    async def _make_http_handler(self, record: _Record, setup: Setup) -> Handler:
        """Instantiate the component once, so that one that cannot serve any request never becomes ready."""
        from node.runtime.wasm.http_component import HttpHandler  # needs wasmtime, which is loaded by now

        source = _module_of(record.workload)
        handler = HttpHandler(record.program, setup, record.log, self._make_network(record))
        call = Call(max(source.request_timeout_s, _INSTANTIATE_S_MIN))

        def instantiate() -> Outcome:
            with self._engine.ticker.running():
                return handler.instantiate(call)

        try:
            result = await trio.to_thread.run_sync(instantiate, abandon_on_cancel=True)
        finally:
            call.interrupt(StopReason.STOPPED)
        if result.detail:
            name = source.name or record.workload.service
            raise ModuleInvalidError(f"{name}: cannot instantiate the component: {result.detail}")
        return handler

    def _start_command(self, record: _Record, setup: Setup) -> None:
        attached = record.attached = None if record.workload.attachment is None else AttachedCommand()
        if attached is not None:
            setup = msgspec.structs.replace(setup, descriptors=attached.descriptors)
        call = record.call = Call() if attached is None else attached.call
        ended = record.ended
        token = trio.lowlevel.current_trio_token()
        network = None if record.program.component is None else self._make_network(record)

        def run(stdout: Output, stderr: Output) -> Outcome:
            if network is None:
                return run_core(record.program, setup, call, stdout, stderr)
            from node.runtime.wasm.component_runner import run_component
            from node.runtime.wasm.wasi.host import Host

            return run_component(record.program, Host(setup, call, network, stdout, stderr), WasmWorld.COMMAND)

        def work() -> None:
            write, result = (attached or record.log).write, None
            try:
                with self._engine.ticker.running():
                    result = run(partial(write, LogStream.STDOUT), partial(write, LogStream.STDERR))
            finally:
                if attached is not None:
                    attached.end(result)
            record.log.flush()
            if result.detail and result.reason is None:
                record.log.note(result.detail)
            with contextlib.suppress(trio.RunFinishedError):
                token.run_sync_soon(self._on_ended, record, ended, result)

        threading.Thread(target=work, name=f"orca-wasm-{record.workload.allocation}", daemon=True).start()

    async def _end(self, record: _Record, ended: trio.Event, timeout_s: float) -> None:
        """Stop a running instance. Runs in the runtime's nursery, so that it survives a cancelled `stop`."""
        if record.listener is not None:
            await record.listener.drain(timeout_s)
            await trio.to_thread.run_sync(record.log.flush)
            self._on_ended(record, ended, Outcome(exit_code=EXIT_STOPPED, detail="it was stopped"))
            return
        assert record.call is not None, "a running command has a call"
        record.call.interrupt(StopReason.STOPPED)
        if record.attached is not None:
            await record.attached.interrupt(StopReason.STOPPED)
        with trio.move_on_after(max(timeout_s, _END_GRACE_S)):
            await ended.wait()
        if not ended.is_set():
            words = "it is stuck in an engine call that cannot be interrupted; its thread was abandoned"
            self._on_ended(record, ended, Outcome(exit_code=EXIT_ABANDONED, detail=words))

    def _on_ended(self, record: _Record, ended: trio.Event, result: Outcome) -> None:
        """Record the end of the run that `ended` belongs to. Runs on the event loop."""
        if record.ended is not ended or ended.is_set():
            return  # an abandoned thread finished late
        self.in_process_replicas.pop(record.workload.allocation, None)
        record.state, record.exit_code = InstanceState.EXITED, result.exit_code
        record.is_oom_killed, record.detail = result.is_oom_killed, result.detail
        record.cpu_ns += result.cpu_ns
        record.memory_bytes = result.memory_bytes or record.memory_bytes
        if record.listener is not None:
            record.cpu_ns += record.listener.cpu_ns
        record.listener, record.call, record.is_stopping, record.endpoints = None, None, False, ()
        ended.set()
        scratch = self._scratch_dir / record.workload.allocation
        self._chores.submit(lambda: safe_paths.discard(scratch))
        self._publish(
            InstanceExited(
                allocation=record.workload.allocation,
                exit_code=result.exit_code,
                is_oom_killed=result.is_oom_killed,
                detail=result.detail,
            )
        )


def resolve_world(program: Program, spec: ServiceSpec) -> WasmWorld:
    """Return how to invoke `program` for `spec`. Raises `ModuleInvalidError` if the requested world is wrong."""
    source = spec.source
    asked = source.world if isinstance(source, WasmModule) else WasmWorld.AUTO
    is_core = program.pre is not None
    possible = (WasmWorld.COMMAND, WasmWorld.WAGI) if is_core else tuple(program.entry_points)
    if asked is WasmWorld.AUTO:
        return WasmWorld.WAGI if is_core and spec.ports else program.world
    if asked not in possible:
        raise ModuleInvalidError(
            f"world is {asked.value!r}, but the file can only be run as {' or '.join(w.value for w in possible)}"
        )
    return asked


async def _bind(listener: Listener, spec: ServiceSpec) -> tuple[Endpoint, ...]:
    bound = await listener.bind(_LOOPBACK, 0)
    for port in spec.ports:
        if port.protocol is Protocol.TCP and port.host_port is not None and not spec.is_relayed(port):
            await listener.bind(port.host_ip, port.host_port)
    ports = [port.port for port in spec.ports if port.protocol is Protocol.TCP] or [_PORT_WITHOUT_SPEC]
    return tuple(Endpoint(port=port, host=_LOOPBACK, host_port=bound) for port in ports)


def _module_of(workload: Workload) -> WasmModule:
    assert isinstance(workload.spec.source, WasmModule), "only modules are created"
    return workload.spec.source


def _memory_limit(spec: ServiceSpec) -> int:
    return spec.resources.memory_bytes or MEMORY_BYTES_DEFAULT


def _tidy(logs_dir: Path, scratch_dir: Path) -> None:
    """Remove leftovers of earlier processes: scratch directories and logs not written for days."""
    safe_paths.discard(scratch_dir)
    oldest = time.time() - _LOG_AGE_S_MAX
    for directory in logs_dir.glob("*"):
        try:
            newest = max((file.stat().st_mtime for file in directory.iterdir()), default=0.0)
        except OSError:
            continue
        if newest < oldest:
            shutil.rmtree(directory, ignore_errors=True)
