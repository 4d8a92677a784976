"""The daemon's side of its gates: keep one of them accepting, and serve the requests of all."""

import os
import signal
import socket
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from pathlib import Path
from typing import Final, assert_never

import structlog
import trio

from node.app_data.replication.permits.permit import Permit
from node.core.tasks.callback_hooks import Hook
from node.core.tasks.wakeup import Wakeup
from node.ingress.gate.launcher import LOG_NAME, current_build, find_gates, start_guard
from node.ingress.gate.messages import (
    Adopt,
    Applied,
    Confirm,
    Dial,
    Entrance,
    Finish,
    GateMessage,
    Grant,
    Hello,
    Join,
    Listen,
    Load,
    Reply,
    Table,
    Unlisten,
)
from node.proxy.output_hold import ConfirmWrites
from node.proxy.transport.ipc_channel import Channel
from orca.errors import OrcaError
from orca.model.failover.settings import WriteHold

type IssuePermit = Callable[[WriteHold, Hashable], tuple[Permit, socket.socket] | None]
"""See `Grants.issue`."""

_log = structlog.get_logger("orca.gate")
GATES_MAX: Final = 8
"""Of the current build. The last one then shares what it has among the projects."""
RESTART_S: Final = 1.0
IDLE_CHECKS: Final = 3
"""After so many seconds without a new table, a gate gets the same one again, only to show that it still responds."""
SILENT_CHECKS_TO_REPLACE: Final = 5
"""A gate that owes a response for so many seconds gets a successor. It keeps its connections, in case it recovers."""
SILENT_CHECKS_MAX: Final = 30
"""After so many, it is killed. Counting checks ignores the time that a host is frozen."""


class _Gate:
    """What the daemon knows of one process."""

    def __init__(self, path: Path, connected: socket.socket) -> None:
        self.path = path
        self.channel: Channel[GateMessage] = Channel(connected, GateMessage)
        self.hello: Hello | None = None
        self.load = Load()
        self.table: Table | None = None
        self.sent_tables = 0
        self.applied_tables = 0
        self.entrances: set[Entrance] = set()
        self.is_finishing = False
        self.is_silent = False


class GateProcesses:
    """Runs the gates in `directory`. `dial` raises OSError.

    `listeners` are the daemon's own copies, which keep clients waiting in the backlog if a gate crashes. `changed` is
    notified after each of a gate's reports.
    """

    def __init__(
        self, directory: Path, confirm: ConfirmWrites, dial: Callable[[Dial], Awaitable[socket.socket]]
    ) -> None:
        self._directory = directory
        self._confirm = confirm
        self._dial = dial
        self.issue_permit: IssuePermit = lambda _hold, _holder: None
        self._build = current_build()
        self._gates: list[_Gate] = []
        self._active: _Gate | None = None
        self._table: Table | None = None
        self.listeners: dict[Entrance, socket.socket] = {}
        self.changed = Wakeup()
        self.on_load = Hook[[Load]]()
        self._start_failure = ""
        self._failure = ""
        self.on_failure = Hook[[str]]()
        """Called with the reason why no gate serves new clients, and with an empty one when that is over."""

    @property
    def loads(self) -> list[Load]:
        """The last report of each gate."""
        return [gate.load for gate in self._gates]

    @property
    def inherited(self) -> Table:
        """The last table of the previous daemon."""
        return next((gate.hello.table for gate in self._gates if gate.hello), Table())

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Take over the running gates with their listeners, and then start others as needed. They outlive this call."""
        try:
            async with trio.open_nursery() as nursery:
                for path, connected in await trio.to_thread.run_sync(find_gates, self._directory):
                    await nursery.start(self._serve, _Gate(path, connected))
                task_status.started()

                while True:
                    while not self._needs_another():
                        await self.changed.wait(self.changed.count)
                    await self._start_another(nursery)
                    await trio.sleep(RESTART_S)
        finally:
            self._table = None
            while self.listeners:
                _, listener = self.listeners.popitem()
                listener.close()

    def set_table(self, table: Table) -> None:
        """Give `table` to every gate, and the present `listeners` to the one that accepts."""
        self._table = table
        self._direct()

    async def wait_applied(self) -> None:
        """Wait until no gate uses an earlier table than the present one."""
        for gate, count in [(gate, gate.sent_tables) for gate in self._gates]:
            while gate in self._gates and gate.applied_tables < count:
                await self.changed.wait(self.changed.count)

    async def pass_on(self, message: Adopt | Join, *sockets: socket.socket) -> None:
        """Wait until there is a gate, and give it the `sockets`."""
        while self._active is None:
            await self.changed.wait(self.changed.count)
        self._active.channel.send(message, *sockets)

    # Which gate accepts.

    def _is_current(self, gate: _Gate) -> bool:
        return gate.hello is not None and gate.hello.build == self._build and not gate.is_finishing

    def _needs_another(self) -> bool:
        if self._table is None or not self._table.services:
            return False
        current = list(filter(self._is_current, self._gates))
        return len(current) < GATES_MAX and all(gate.load.is_crowded or gate.is_silent for gate in current)

    async def _start_another(self, nursery: trio.Nursery) -> None:
        try:
            gate = _Gate(*await trio.to_thread.run_sync(start_guard, self._directory, self._build))
        except OSError as error:
            failure = f"the gate cannot start: {error}"
        else:
            await nursery.start(self._serve, gate)
            failure = "" if gate.hello else f"the gate does not start; see {self._directory / LOG_NAME}"

        self._start_failure = failure
        self._report_failure()

    def _report_failure(self) -> None:
        failure = self._start_failure if self._needs_another() else ""
        if self._active is not None and not failure:
            if self._active.is_silent:
                failure = "the gate does not respond"
            elif self._active.load.problem:
                failure = f"the gate cannot write its routing rules: {self._active.load.problem}"

        if failure != self._failure:
            self._failure = failure
            self.on_failure(failure)
            if failure:
                _log.error(failure)

    def _direct(self) -> None:
        """Choose the gate that accepts, and tell each one what has changed for it."""
        self.changed.notify()
        table = self._table
        if table is None:
            return

        def rank(gate: _Gate) -> tuple[bool, ...]:
            return gate.is_silent, gate.load.is_crowded, not self._is_current(gate), gate is not self._active

        # A gate that is silent, crowded or outdated goes on until its successor is ready.
        usable = [gate for gate in self._gates if gate.hello is not None and not gate.is_finishing]
        self._active = min(usable, key=rank) if usable and table.services else None
        self._report_failure()

        for gate in self._gates:
            if gate.hello is not None:
                self._update(gate, table)

    def _update(self, gate: _Gate, table: Table) -> None:
        if gate.table != table:
            gate.sent_tables += 1
            gate.channel.send(table)
        gate.table = table

        wanted = set(self.listeners) if gate is self._active else set()
        for entrance in gate.entrances - wanted:
            gate.channel.send(Unlisten(entrance))
        for entrance in wanted - gate.entrances:
            gate.channel.send(Listen(entrance), self.listeners[entrance].dup())
        gate.entrances = wanted

        if gate is not self._active and not (gate.load.services or gate.is_finishing):
            gate.is_finishing = True
            gate.channel.send(Finish())

    # One gate.

    async def _serve(self, gate: _Gate, *, task_status: trio.TaskStatus[None]) -> None:
        """Serve a gate until it has exited. This has started once the gate has said hello, or has failed to."""
        self._gates.append(gate)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(gate.channel.write)
                nursery.start_soon(self._give_up_if_hung, gate, nursery.cancel_scope)
                while (message := await gate.channel.receive()) is not None:
                    self._on_message(gate, message, nursery)
                    if isinstance(message, Hello):
                        task_status.started()
                nursery.cancel_scope.cancel()
            await trio.Path(gate.path).unlink(missing_ok=True)
        finally:
            self._gates.remove(gate)
            gate.channel.close()
            if gate is self._active:
                self._active = None

        if gate.hello is None:
            task_status.started()
        elif not gate.is_finishing:
            _log.error("a gate has exited, which has reset its connections", log=str(self._directory / LOG_NAME))
        self.on_load(Load())
        self._direct()

    def _on_message(self, gate: _Gate, message: GateMessage, nursery: trio.Nursery) -> None:
        match message:
            case Confirm():
                nursery.start_soon(self._respond_to_confirm, gate, message)
                return
            case Dial():
                nursery.start_soon(self._respond_to_dial, gate, message)
                return
            case Listen():
                listener = gate.channel.take_socket()
                gate.entrances.add(message.entrance)
                if self.listeners.setdefault(message.entrance, listener) is not listener:
                    listener.close()
            case Hello():
                gate.hello = message
                gate.is_silent = False
            case Applied():
                gate.applied_tables += 1
                gate.is_silent = False
            case Load():
                gate.load = message
                self.on_load(message)
            case _:
                assert_never(message)
        self._direct()

    async def _respond_to_confirm(self, gate: _Gate, request: Confirm) -> None:
        try:
            await self._confirm(request.hold)
        except OrcaError, OSError:
            gate.channel.send(Reply(request.number, is_done=False))
            return
        gate.channel.send(Reply(request.number, is_done=True))

        # A gate of another build may check the data in another way.
        if gate.hello is not None and gate.hello.build == self._build:
            issued = self.issue_permit(request.hold, gate.path)
            if issued is not None:
                permit, token = issued
                gate.channel.send(Grant(permit), token)

    async def _respond_to_dial(self, gate: _Gate, request: Dial) -> None:
        try:
            connected = await self._dial(request)
        except OrcaError, OSError:
            gate.channel.send(Reply(request.number, is_done=False))
            return
        gate.channel.send(Reply(request.number, is_done=True, has_socket=True), connected)

    async def _give_up_if_hung(self, gate: _Gate, scope: trio.CancelScope) -> None:
        """A hung gate would keep its clients waiting, and the daemon from reusing the addresses in its table."""
        idle_checks = 0
        silent_checks = 0
        while silent_checks < SILENT_CHECKS_MAX:
            applied_before = gate.applied_tables
            owes_response = gate.hello is None or applied_before < gate.sent_tables
            await trio.sleep(1)

            has_responded = gate.applied_tables > applied_before
            silent_checks = silent_checks + 1 if owes_response and not has_responded else 0
            idle_checks = 0 if owes_response or has_responded else idle_checks + 1
            if idle_checks >= IDLE_CHECKS:
                gate.table = None  # A table is the only request that the gates of every release respond to.
                self._direct()
            elif silent_checks == SILENT_CHECKS_TO_REPLACE:
                gate.is_silent = True
                self._direct()

        if gate.hello is not None:
            with suppress(ProcessLookupError):
                os.kill(gate.hello.pid, signal.SIGKILL)
        scope.cancel()
