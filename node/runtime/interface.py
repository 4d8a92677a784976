"""The runtime interface, which all drivers implement and one contract suite tests (`tests/support/contracts`).

The reconciler makes the decisions; a runtime executes them and reports the actual state, never the requested one. Calls
identify an allocation, not a container. Any call may be cancelled, and the next `list_instances` reports the state that
it left behind.

Errors come from `orca.errors`: `RuntimeUnavailableError` if the engine does not respond in time; `ImageNotFoundError`,
`ModuleInvalidError`, `PortTakenError` or `RuntimeFailedError` if it rejects a request; and `InstanceNotFoundError` for
an unknown allocation.

`create` and `remove` are idempotent. `start` on a running instance and `stop` on an exited one do nothing. Containers
outlive the node's process and are listed again after a restart; Wasm instances are not.
"""

import enum
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from typing import Final, Protocol, runtime_checkable

import msgspec
import trio

from orca.model.ids import AllocationId, ClusterId, LeaseEpoch, NodeId, ServiceId, SpecRevision
from orca.model.nodes.facts import RuntimeState
from orca.model.replicas.allocation import Endpoint, PrepareProgress
from orca.model.secrets.references import fill_environment
from orca.model.spec.service import RuntimeKind, ServiceSpec, WasmModule
from orca.model.units import WallMs

DISPLACED: Final = "the service whose namespace it shares was restarted"
"""The `detail` of an exit that is no fault of the workload."""


class Workload(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a runtime needs to create one replica.

    `template` is stored with the instance to detect replicas of an older spec. `files_dir` is the local directory that
    already holds the spec's `files`, named by index, or empty if there are none. `secrets` holds the plaintext values,
    which never appear in the spec. `fence` is a singleton's fencing token, greater than that of any earlier replica.
    `gpus` are device UUIDs. With an `attachment`, the standard streams go to a client, and nothing is logged.
    """

    allocation: AllocationId
    service: ServiceId
    revision: SpecRevision
    template: str
    slot: int
    cluster: ClusterId
    node: NodeId
    spec: ServiceSpec
    files_dir: str = ""
    secrets: dict[str, bytes] = {}
    fence: LeaseEpoch | None = None
    gpus: tuple[str, ...] = ()
    attachment: ExecRequest | None = None

    @property
    def environment(self) -> dict[str, str]:
        """The replica's environment: the spec's variables with secrets filled in, plus its identity."""
        own = fill_environment(self.spec, self.secrets)
        if isinstance(self.spec.source, WasmModule) and not self.spec.source.has_orca_env:
            return own
        return {
            **own,
            "ORCA_SERVICE": str(self.service),
            "ORCA_ALLOCATION": str(self.allocation),
            "ORCA_SLOT": str(self.slot + 1),
            "ORCA_NODE": str(self.node),
            **({} if self.fence is None else {"ORCA_FENCE": str(self.fence)}),
            **({"NVIDIA_VISIBLE_DEVICES": ",".join(self.gpus)} if self.gpus else {}),
        }

    def __repr__(self) -> str:
        return f"Workload({self.service}.{self.slot + 1} {self.allocation}, revision {self.revision})"


class DnsConfig(msgspec.Struct, frozen=True):
    """An instance's DNS configuration: name servers, search domains, and the most dots in a service's name."""

    servers: tuple[str, ...]
    domains: tuple[str, ...]
    dots_max: int = 0


class InstanceState(enum.Enum):
    """The lifecycle state of an instance."""

    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"


class Instance(msgspec.Struct, frozen=True, kw_only=True):
    """An instance as reported by the runtime.

    `exit_code` is set once it has exited; death by signal N gives 128 + N. `detail` is the runtime's explanation of the
    exit, such as "out of memory" or a trap message. `fence` is the workload's fencing token.
    `is_stopped_by_docker` means that someone has ended its last run with `docker stop`.
    """

    allocation: AllocationId
    service: ServiceId
    revision: SpecRevision
    template: str
    state: InstanceState
    started_at_ms: WallMs | None = None
    exit_code: int | None = None
    is_oom_killed: bool = False
    is_stopped_by_docker: bool = False
    detail: str = ""
    fence: LeaseEpoch | None = None
    slot: int = 0


class InstanceStarted(msgspec.Struct, frozen=True, kw_only=True):
    """The workload started."""

    allocation: AllocationId


class InstanceExited(msgspec.Struct, frozen=True, kw_only=True):
    """The workload exited, was stopped or was killed."""

    allocation: AllocationId
    exit_code: int
    is_oom_killed: bool = False
    is_stopped_by_docker: bool = False
    detail: str = ""


class InstanceRemoved(msgspec.Struct, frozen=True, kw_only=True):
    """The instance was removed; only its volumes remain."""

    allocation: AllocationId


class ProcessKilled(msgspec.Struct, frozen=True, kw_only=True):
    """The kernel killed one of the workload's processes for lack of memory, and the workload lives on."""

    allocation: AllocationId


class RuntimeStateChanged(msgspec.Struct, frozen=True, kw_only=True):
    """The runtime became available or unavailable.

    Events may have been missed while it was unavailable, so list the instances again.
    """

    state: RuntimeState


type RuntimeEvent = InstanceStarted | InstanceExited | InstanceRemoved | ProcessKilled | RuntimeStateChanged
type Publish = Callable[[RuntimeEvent], None]
"""Receives one event; must not block or raise."""
type Progress = Callable[[PrepareProgress], None]


class LogStream(enum.Enum):
    """The output stream that a line came from."""

    STDOUT = "stdout"
    STDERR = "stderr"


class LogLine(msgspec.Struct, frozen=True, kw_only=True):
    """One line of output without its line ending; invalid UTF-8 is replaced.

    Lines longer than 16 KiB are split. A piece `is_cut` if the next line of its stream continues it.
    """

    at_ms: WallMs
    stream: LogStream
    text: str
    is_cut: bool = False


class InstanceStats(msgspec.Struct, frozen=True, kw_only=True):
    """An instance's resource usage. `cpu_ns` and the network counters are cumulative since its start.

    `memory_bytes_max` is its limit, or 0 if it has none.
    """

    allocation: AllocationId
    at_ms: WallMs
    cpu_ns: int
    memory_bytes: int
    memory_bytes_max: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    processes: int = 0


class ExecRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A command to run inside an instance, or none to attach to its own; `tty` merges stdout and stderr.

    `has_client` means that the streams are relayed to a client, which may be slow or disappear.
    """

    command: tuple[str, ...]
    tty: bool = False
    stdin: bool = False
    user: str | None = None
    env: dict[str, str] = {}
    rows: int = 24
    columns: int = 80
    has_client: bool = False


class ExecSession(Protocol):
    """A command running inside an instance."""

    async def send(self, chunk: bytes) -> None:
        """Write `chunk` to stdin."""
        ...

    async def close_stdin(self) -> None:
        """Close stdin."""
        ...

    async def receive(self) -> tuple[LogStream, bytes] | None:
        """Return the next chunk of output, or None at the end."""
        ...

    async def resize(self, rows: int, columns: int) -> None:
        """Resize the terminal, if there is one."""
        ...

    async def exit_code(self) -> int:
        """Return the exit code; call it after `receive` has returned None."""
        ...


class Runtime(Protocol):
    """A workload driver: Docker, Wasm or the fake used in tests."""

    kind: RuntimeKind

    async def run(self, publish: Publish, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled, holding the resources that other calls need and publishing events.

        Calls `started()` after the first `RuntimeStateChanged`, within 5 s even if the engine is absent or hung.
        """
        ...

    def state(self) -> RuntimeState:
        """Return the availability last published in `RuntimeStateChanged`."""
        ...

    async def prepare(self, workload: Workload, progress: Progress) -> None:
        """Pull the image or compile the module, as needed by `create`. Idempotent."""
        ...

    async def create(self, workload: Workload) -> None:
        """Create the instance without starting it."""
        ...

    async def start(self, allocation: AllocationId) -> None:
        """Start the instance, or restart it if it has exited."""
        ...

    async def stop(self, allocation: AllocationId, timeout_s: float) -> None:
        """Stop the instance gracefully, kill it after `timeout_s`, and return once it has exited."""
        ...

    async def remove(self, allocation: AllocationId) -> None:
        """Remove the instance, killing it if necessary. Named volumes are kept."""
        ...

    async def list_instances(self) -> tuple[Instance, ...]:
        """Return all instances of this cluster and node, in any state."""
        ...

    async def status(self, allocation: AllocationId) -> Instance:
        """Return the status of one instance."""
        ...

    async def endpoints(self, allocation: AllocationId) -> tuple[Endpoint, ...]:
        """Return the local address of each port in the spec; empty unless the instance is running."""
        ...

    def logs(
        self, allocation: AllocationId, *, follow: bool = False, tail: int | None = None, since_ms: WallMs | None = None
    ) -> AbstractAsyncContextManager[AsyncIterator[LogLine]]:
        """Stream the last `tail` lines (None: all) after `since_ms`, oldest first.

        With `follow`, continues across restarts until the instance is removed or the caller exits the context.
        """
        ...

    def exec(self, allocation: AllocationId, request: ExecRequest) -> AbstractAsyncContextManager[ExecSession]:
        """Run a command in the instance; exiting the context closes the session.

        Raises `InvalidRequestError` if the runtime does not support exec (Wasm).
        """
        ...

    async def stats(self, allocation: AllocationId) -> InstanceStats:
        """Return the instance's current resource usage."""
        ...


@runtime_checkable
class AttachableRuntime(Protocol):
    """A runtime that can connect an instance's standard streams to a client."""

    def start_attached(
        self, allocation: AllocationId, request: ExecRequest
    ) -> AbstractAsyncContextManager[ExecSession]:
        """Start an instance that was created with `request` as its attachment.

        Exiting the context before `close_stdin` never looks like the end of input to the command.
        """
        ...
