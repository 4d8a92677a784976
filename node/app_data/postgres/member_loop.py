"""Keep a session in one member's container, and alternate between observing it and carrying out decisions."""

import contextlib
import re
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

import structlog
import trio

from consensus.postgres.group import PostgresGroup
from node.app_data.postgres.container import SESSION_FILES, script
from node.app_data.postgres.member import Decision, Member, Surroundings, unseen
from node.app_data.postgres.observer import Observer
from node.app_data.postgres.protocol import Action, Request
from node.app_data.postgres.server_client import ServerClient
from node.app_data.postgres.server_health import UNSEEN_S
from node.app_data.postgres.shell import Shell
from node.runtime.interface import ExecRequest, ExecSession
from orca.errors import OrcaError
from orca.model.ids import NodeId
from orca.model.postgres import PostgresReport

_log = structlog.get_logger("orca.postgres")
POLL_S_MIN: Final = 0.05
POLL_S_MAX: Final = 2.0
RECONNECT_S: Final = 0.3
SESSION_S: Final = 100.0
"""A session that has not responded for this long is replaced."""
_GIVE_DIRECTORY: Final = 'mkdir -p "$PGDATA" && [[ ! $(ls -A "$PGDATA") ]] && chown "$0" "$PGDATA"'


class MemberLoop:
    """Polls quickly after a change, and more slowly as that recedes. `orders` is None once the replica is to stop."""

    def __init__(
        self,
        node: NodeId,
        open_exec: Callable[[ExecRequest], AbstractAsyncContextManager[ExecSession]],
        orders: Callable[[], tuple[PostgresGroup, Surroundings] | None],
        publish: Callable[[Decision], None],
    ) -> None:
        self._member = Member(node)
        self._open_exec, self._orders, self._publish = open_exec, orders, publish
        self._decision: Decision | None = None
        self._heard_at = self._changed_at = 0.0
        self._error = ""
        self._news = trio.Event()

    @property
    def report(self) -> PostgresReport | None:
        """The latest report."""
        return None if self._decision is None else self._decision.report

    def hurry(self) -> None:
        """Observe at once, and often for a while, because the orders have changed."""
        self._changed_at = trio.current_time()
        self._wake()

    async def run(self) -> None:
        """Run until cancelled."""
        self._heard_at = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report_silence)
            while True:
                try:
                    await self._hold_session()
                except* (OrcaError, ValueError, trio.TooSlowError) as errors:
                    self._error = str(errors.exceptions[0])
                except* Exception:  # noqa: BLE001 - one member must not stop the others
                    _log.exception("failed to manage a database")
                await trio.sleep(min(max(RECONNECT_S, (trio.current_time() - self._heard_at) / 4), POLL_S_MAX))

    def _wake(self) -> None:
        self._news.set()

    def _decide(self, decision: Decision) -> None:
        self._decision = decision
        self._publish(decision)

    async def _report_silence(self) -> None:
        while True:
            await trio.sleep_until(max(self._heard_at + UNSEEN_S, trio.current_time() + 1))
            if trio.current_time() - self._heard_at >= UNSEEN_S and (orders := self._orders()) is not None:
                self._decide(unseen(orders[0], self._decision, self._error or "timed out"))

    async def _hold_session(self) -> None:
        request = ExecRequest(command=("bash", "-c", script(SESSION_FILES)), stdin=True)
        async with self._open_exec(request) as session, trio.open_nursery() as nursery:
            shell = Shell(session)
            nursery.start_soon(shell.receive)
            with trio.fail_after(SESSION_S):
                superuser, _, database = (await shell.run("defaults")).output.partition("\n")
                await shell.run("trust")  # an earlier daemon may have been killed during a repair
            client = ServerClient(shell, superuser, database)
            await self._converse(Observer(shell, client, nursery, self._wake, self._own_directory))

    async def _converse(self, observer: Observer) -> None:
        request, self._changed_at = Request(Action.OBSERVE), trio.current_time()
        self._member.forget_session()
        while True:
            self._news = trio.Event()
            with trio.fail_after(SESSION_S):
                seen = await observer.exchange(request)
            now = self._heard_at = trio.current_time()
            self._error = ""
            if (orders := self._orders()) is None:
                await trio.sleep_forever()  # it is about to be stopped
            decision = self._member.step(orders[0], seen, orders[1], now)
            self._decide(decision)
            observer.start_chores(orders[0], decision)
            is_new = decision.request not in {None, request}
            request = decision.request or Request(Action.OBSERVE)
            if is_new:
                self._changed_at = now
                continue
            pause_s = POLL_S_MAX if decision.is_settled else max(POLL_S_MIN, (now - self._changed_at) / 8)
            with trio.move_on_after(min(pause_s, decision.pause_s, POLL_S_MAX)):
                await self._news.wait()
                request = Request(Action.OBSERVE)

    async def _own_directory(self, owner: str) -> None:
        """Give the data directory to `owner` if it is empty. If that fails, the job that needs it says why."""
        if re.fullmatch(r"\d+:\d+", owner):
            request = ExecRequest(command=("bash", "-c", _GIVE_DIRECTORY, owner), user="0")
            with contextlib.suppress(OrcaError), trio.move_on_after(SESSION_S):
                async with self._open_exec(request) as session:
                    while await session.receive() is not None:
                        pass
