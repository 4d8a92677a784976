"""The `orca exec` command."""

from typing import Any

import asyncclick as click

from orca.cli.arguments.name_completion import complete_target
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

STREAM_OPTIONS = (
    option("--interactive", "-i", "is_interactive", is_flag=True, help="Forward standard input."),
    option(
        "--tty/--no-tty", "-t/-T", "wants_tty", default=None, help="Allocate a TTY (default: when run from a terminal)."
    ),
)


@subcommand(
    "exec",
    argument("target", metavar="SERVICE|REPLICA", shell_complete=complete_target),
    argument("command", nargs=-1, required=True, metavar="[--] COMMAND...", type=click.UNPROCESSED),
    *STREAM_OPTIONS,
    option("--user", "-u", metavar="USER", help="User to run the command as."),
    option("--env", "-e", "env", multiple=True, metavar="KEY=VALUE", help="Set an environment variable (repeatable)."),
    more=(
        "Exits with the exit code of COMMAND. For a SERVICE, the first ready replica is used. --json prints one "
        "JSON object per line: output chunks (stream, text), then exit_code."
    ),
    allow_interspersed_args=False,
    examples=["orca exec -it web sh"],
)
async def exec_command(
    session: Session,
    target: str,
    command: tuple[str, ...],
    is_interactive: bool,
    wants_tty: bool | None,
    user: str | None,
    env: tuple[str, ...],
) -> int:
    """Run a command in a replica."""
    import contextlib
    import sys
    from functools import partial

    from orca.cli.replicas.exec_terminal import RecordingTerminal, is_terminal, open_terminal, raw_mode, stream_options
    from orca.commands.exec import ExecOptions, find_replica, run_inside
    from orca.errors import InvalidRequestError

    if command[0] == "--":  # ends our options; follows the replica name
        command = command[1:]
    if not command:
        raise click.UsageError("missing COMMAND", click.get_current_context(silent=True))
    if command[0] == "--":  # the parser keeps it after the first argument
        command = command[1:]
    if not command:
        raise InvalidRequestError("missing command after `--`; usage: orca exec SERVICE|REPLICA -- COMMAND")
    console = session.console
    streams = stream_options(console, is_interactive=is_interactive, wants_tty=wants_tty)
    options = ExecOptions(tty=streams.tty, stdin=streams.stdin, user=user, env=parse_env_options(env))
    with contextlib.ExitStack() as stack:
        show = partial(console.data, is_streamed=True) if console.as_json else None
        async with session.client() as client, open_terminal(show) as terminal:
            allocation = await find_replica(client, target)

            def enter() -> None:
                if options.tty and options.stdin and is_terminal(sys.stdin):
                    stack.enter_context(raw_mode())

            try:
                code = await run_inside(client, allocation, command, options, terminal, enter)
            finally:
                stack.close()
        if isinstance(terminal, RecordingTerminal):
            terminal.end(code)
        return code


def parse_env_options(texts: tuple[str, ...]) -> dict[str, str]:
    """Parse `KEY=VALUE` arguments; a bare KEY takes its value from our environment. Raises InvalidRequestError."""
    import os

    from orca.errors import InvalidRequestError

    values: dict[str, Any] = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if not key or (not separator and key not in os.environ):
            raise InvalidRequestError(f"invalid variable {text!r}: expected KEY=VALUE")
        values[key] = value if separator else os.environ[key]
    return values
