"""Publish DNS-01 challenge responses (RFC 8555 §8.4) with the operator's program, or else in a managed zone.

`COMMAND… add NAME VALUE` must return once the TXT record is publicly visible. `COMMAND… remove NAME VALUE` runs
afterwards. On failure, its output is included in the event.
"""

import hashlib
import subprocess
from base64 import urlsafe_b64encode
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import structlog
import trio

from consensus.state.records.public_address import ZoneRecord
from node.core.ingress.acme_challenge import ChallengeResponse
from node.ingress.acme.driver import OrderRejectedError
from node.ingress.managed_dns.challenges import ZoneChallenges
from orca.errors import OrcaError
from orca.host.child_processes import run_program

_log = structlog.get_logger("orca.proxy")
CALL_S: Final = 150.0
REMOVE_S: Final = 20.0
"""Bounds how long the cleanup can delay a shutdown."""
OUTPUT_CHARACTERS_MAX: Final = 400


class DnsHook:
    """The DNS hook. `command` is empty if none is configured."""

    def __init__(self, command: Sequence[str], zones: ZoneChallenges | None = None) -> None:
        self._zones = zones
        self._command = tuple(command)

    @property
    def is_configured(self) -> bool:
        """Whether a DNS command is configured."""
        return bool(self._command)

    @asynccontextmanager
    async def publisher(
        self, zone: ZoneRecord | None = None
    ) -> AsyncIterator[Callable[[ChallengeResponse], Awaitable[None]]]:
        """Yield a function that publishes a challenge response. All records are removed on exit."""
        records: list[tuple[str, str]] = []
        call = partial(self._zones.change, zone) if self._zones and zone and not self._command else self._call

        async def show(proof: ChallengeResponse) -> None:
            name = f"_acme-challenge.{proof.domain.removeprefix('*.')}"
            digest = hashlib.sha256(proof.authorization.encode("ascii")).digest()
            record = (name, urlsafe_b64encode(digest).decode().rstrip("="))
            records.append(record)
            await call("add", *record)

        try:
            yield show
        finally:
            for record in records:
                with trio.CancelScope(deadline=trio.current_time() + REMOVE_S, shield=True):
                    try:
                        await call("remove", *record)
                    except OrcaError as error:
                        _log.warning("failed to remove ACME DNS record", name=record[0], reason=error.message)

    async def _call(self, *words: str) -> None:
        """Run the command. Raises OrderRejectedError with its output."""
        command = [*self._command, *words]
        try:
            done = await run_program(command, stderr=subprocess.STDOUT, limit_s=CALL_S)
        except TimeoutError as error:
            raise OrderRejectedError(f"{command[0]} (acme.dns_command) did not exit within {CALL_S:g} s") from error
        except OSError as error:
            raise OrderRejectedError(f"cannot start {command[0]} (acme.dns_command): {error}") from error
        if done.returncode:
            said = done.stdout.decode(errors="replace").strip()[-OUTPUT_CHARACTERS_MAX:]
            raise OrderRejectedError(f"{command[0]} (acme.dns_command) exited with code {done.returncode}: {said}")
