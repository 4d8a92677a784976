"""Read and change a zone through a provider process."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import msgspec
import trio

from node.core.clock.real_clock import boot_clock
from node.ingress.managed_dns.messages import (
    AwaitChanges,
    AwaitText,
    ReadZone,
    RecordChange,
    RecordSet,
    Request,
    Response,
    WriteChange,
)
from orca.errors import NotAvailableError
from orca.host.child_processes import helper_process
from orca.host.host_trust import library_command
from orca.model.ingress.public_address import DnsAccount

CALL_S: Final = 40.0
WRITE_WINDOW_S: Final = 10.0
FINISH_S: Final = 120.0
VISIBLE_S: Final = 150.0


class ZoneSession:
    """Every method raises NotAvailableError. After a rate limit, `retry_s` is the pause that it demands."""

    def __init__(self, process: trio.Process) -> None:
        self._process = process
        self.retry_s = 0.0
        self.is_usable = True

    async def read(self, zone: str, account: DnsAccount) -> tuple[RecordSet, ...]:
        """Return all records. Call this first."""
        return (await self._call(ReadZone(zone, account))).records

    async def start(self, change: RecordChange, confirmed_at: float | None = None) -> None:
        """Start a change, unless the right to do so was last confirmed too long ago on the boot clock."""
        await self._call(WriteChange(change, (boot_clock() if confirmed_at is None else confirmed_at) + WRITE_WINDOW_S))

    async def finish(self) -> dict[str, str]:
        """Wait for the changes that were started. Return why each failed one did, by the name of its records."""
        return (await self._call(AwaitChanges(), FINISH_S)).rejected

    async def write(self, change: RecordChange, confirmed_at: float | None = None) -> None:
        """Start one change and wait for it."""
        await self.start(change, confirmed_at)
        if rejected := await self.finish():
            raise NotAvailableError("; ".join(rejected.values()))

    async def wait_visible(self, name: str, value: str) -> None:
        """Wait until the name servers serve a TXT record."""
        await self._call(AwaitText(name, value), VISIBLE_S)

    async def _call(self, request: Request, timeout_s: float = CALL_S) -> Response:
        stdin, stdout, line = self._process.stdin, self._process.stdout, bytearray()
        assert stdin is not None
        assert stdout is not None
        with trio.move_on_after(timeout_s) as scope, suppress(trio.BrokenResourceError):
            await stdin.send_all(msgspec.json.encode(request) + b"\n")
            while not line.endswith(b"\n") and (chunk := await stdout.receive_some()):
                line += chunk
        if not line.endswith(b"\n"):
            self.is_usable = False
            late = f"the DNS provider did not respond within {timeout_s:g} s"
            raise NotAvailableError(late if scope.cancelled_caught else "the DNS provider process exited")
        response = msgspec.json.decode(line, type=Response)
        if response.problem:
            self.retry_s, self.is_usable = response.retry_s, not response.retry_s
            raise NotAvailableError(response.problem)
        return response


@asynccontextmanager
async def zone_session() -> AsyncIterator[ZoneSession]:
    """Start a provider process, and kill it on exit. Raises NotAvailableError."""
    async with helper_process(
        library_command("node.ingress.managed_dns.provider_process"),
        start_error=lambda reason: NotAvailableError(f"cannot start the DNS provider process: {reason}"),
    ) as process:
        yield ZoneSession(process)
