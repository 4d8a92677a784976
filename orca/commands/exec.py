"""`orca exec`: run a command in a replica."""

from collections.abc import Callable

import msgspec

from orca.client import NodeClient
from orca.commands.name_resolution import resolve_replica
from orca.commands.terminal_relay import Terminal as Terminal  # noqa: PLC0414 - exported
from orca.commands.terminal_relay import relay
from orca.model.ids import AllocationId


class ExecRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A chunk of output or, as the last record, the exit code."""

    stream: str | None = None
    text: str | None = None
    exit_code: int | None = None


class ExecOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Exec options. `tty` merges stdout and stderr; `stdin` forwards local input."""

    tty: bool = False
    stdin: bool = False
    user: str | None = None
    env: dict[str, str] = {}


async def find_replica(client: NodeClient, name: str) -> AllocationId:
    """Resolve `name` to a replica. Raises NotFoundError or AmbiguousNameError."""
    return resolve_replica(name, (await client.services()).services).id


async def run_inside(
    client: NodeClient,
    copy: AllocationId,
    command: tuple[str, ...],
    options: ExecOptions,
    terminal: Terminal,
    entered: Callable[[], None] = lambda: None,
) -> int:
    """Run `command` in replica `copy`, attached to `terminal`, and return its exit code.

    `entered` is called once the session is open. API errors propagate.
    """
    async with client.exec(
        copy,
        command,
        tty=options.tty,
        stdin=options.stdin,
        user=options.user,
        rows=terminal.rows,
        columns=terminal.columns,
        env=options.env,
    ) as channel:
        entered()
        return await relay(channel, terminal, stdin=options.stdin, tty=options.tty)
