"""`orca run`: run a one-off command in a new replica."""

from typing import TYPE_CHECKING, Any

import asyncclick as click

from orca.cli.arguments.name_completion import complete_service
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.replicas.exec import STREAM_OPTIONS, parse_env_options

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.commands.run_one_off import RunOptions
    from orca.model.spec.service import ServiceSpec


@subcommand(
    "run",
    argument("target", metavar="IMAGE|SERVICE", shell_complete=complete_service),
    argument("command", nargs=-1, metavar="[--] [COMMAND...]", type=click.UNPROCESSED),
    *STREAM_OPTIONS,
    option("--env", "-e", "env", multiple=True, metavar="KEY=VALUE", help="Set an environment variable (repeatable)."),
    option("--memory", metavar="SIZE", help="Memory limit, such as 512Mi."),
    option("--cpu", metavar="CORES", help="CPU limit, such as 0.5 or 250m."),
    option("--on", "on_node", metavar="NODE", help="Node to run on."),
    option("--project", metavar="NAME", help="Project to use when running an image."),
    option("--detach", "-d", "is_detached", is_flag=True, help="Run in the background and print the name."),
    more=(
        "The command runs exactly once on one node and is then removed. Ctrl-C stops it. Exits with the exit code "
        "of COMMAND. Its output arrives unchanged, and is logged only with --detach."
        "\n\nWith a SERVICE, the run uses its image, environment, files, volumes, networks and limits. A "
        "service takes precedence over an image with the same name.\n\nA detached run stays until `orca rm`; the "
        "last 10 finished runs of each project are kept. --json prints one JSON object per line: output chunks "
        "(stream, text), then exit_code."
    ),
    allow_interspersed_args=False,
    examples=["orca run shop/web -- ./manage.py migrate", "orca run -it alpine sh"],
)
async def run_command(
    session: Session,
    target: str,
    command: tuple[str, ...],
    is_detached: bool,
    is_interactive: bool,
    wants_tty: bool | None,
    **values: Any,
) -> int:
    """Run a one-off command."""
    from orca.commands.run_one_off import make_run
    from orca.errors import InvalidRequestError
    from orca.model.ids import display_name

    if command and command[0] == "--":  # the parser keeps it after the first argument
        command = command[1:]
    if is_detached and (is_interactive or wants_tty):
        raise InvalidRequestError("a detached run has no input and no TTY", hint="omit --detach, or -i and -t")
    console, options = session.console, _options(values)
    async with session.client() as client:
        spec = await make_run(client, target, command, options)
        if is_detached:
            await _run_detached(console, client, spec)
            return 0
        console.interrupt_note = f"{display_name(spec.id)} was stopped and removed."
        code = await _run_attached(console, client, spec, is_interactive=is_interactive, wants_tty=wants_tty)
        console.interrupt_note = ""
    return code


async def _run_detached(console: Console, client: NodeClient, spec: ServiceSpec) -> None:
    from orca.cli.output.progress import ProgressView
    from orca.cli.piped_input import warn_of_unread_input
    from orca.commands.run_one_off import RunOutcome, start_run
    from orca.model.ids import display_name

    warn_of_unread_input(console, "pass -i instead of --detach to forward it")
    await start_run(client, spec, ProgressView(console))
    if console.as_json:
        console.data(RunOutcome(service=spec.id))
    else:
        console.line(display_name(spec.id))


async def _run_attached(
    console: Console, client: NodeClient, spec: ServiceSpec, *, is_interactive: bool, wants_tty: bool | None
) -> int:
    import sys
    from contextlib import ExitStack
    from functools import partial

    from orca.cli.output.progress import ProgressView
    from orca.cli.replicas.exec_terminal import (
        RecordingTerminal,
        is_in_background,
        is_terminal,
        open_terminal,
        raw_mode,
        stream_options,
    )
    from orca.commands.attached_run import run_attached
    from orca.errors import InvalidRequestError
    from orca.model.spec.service import RuntimeKind

    is_wasm = spec.runtime is RuntimeKind.WASM
    if is_wasm and wants_tty:
        raise InvalidRequestError("a Wasm module cannot have a TTY", hint="omit -t")
    if wants_tty is None and (is_wasm or not is_terminal(sys.stderr) or is_in_background()):
        wants_tty = False
    options = stream_options(console, is_interactive=is_interactive, wants_tty=wants_tty)
    view, show = ProgressView(console), partial(console.data, is_streamed=True) if console.as_json else None
    with ExitStack() as display:
        display.callback(view.finish)

        def on_start() -> None:
            display.close()
            if options.tty and options.stdin and is_terminal(sys.stdin):
                display.enter_context(raw_mode())

        async with open_terminal(show, by_line=not options.stdin) as terminal:
            code = await run_attached(client, spec, options, terminal, view, on_start)
    if isinstance(terminal, RecordingTerminal):
        terminal.end(code)
    return code


def _options(values: dict[str, Any]) -> RunOptions:
    from orca.commands.run_one_off import RunOptions
    from orca.errors import InvalidRequestError
    from orca.model.ids import DEFAULT_PROJECT, ProjectName
    from orca.model.spec.service import Resources
    from orca.model.units import parse_bytes, parse_cpu

    try:
        resources = Resources(
            cpu_milli=None if values["cpu"] is None else parse_cpu(values["cpu"]),
            memory_bytes=None if values["memory"] is None else parse_bytes(values["memory"]),
        )
    except ValueError as error:
        raise InvalidRequestError(str(error)) from error
    return RunOptions(
        project=ProjectName(values["project"]) if values["project"] else DEFAULT_PROJECT,
        env=parse_env_options(values["env"]),
        resources=resources,
        node=values["on_node"],
    )
