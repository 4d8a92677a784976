"""`orca run`: run a one-off command in a new replica."""

from typing import TYPE_CHECKING, Any

import asyncclick as click

from orca.cli.exec import parse_env_options
from orca.cli.name_completion import complete_service
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.commands.progress import Progress
    from orca.commands.run_one_off import RunOptions
    from orca.model.core_api_view import LogRecord


@subcommand(
    "run",
    argument("target", metavar="IMAGE|SERVICE", shell_complete=complete_service),
    argument("command", nargs=-1, metavar="[--] [COMMAND...]", type=click.UNPROCESSED),
    option("--env", "-e", "env", multiple=True, metavar="KEY=VALUE", help="Set an environment variable (repeatable)."),
    option("--memory", metavar="SIZE", help="Memory limit, such as 512Mi."),
    option("--cpu", metavar="CORES", help="CPU limit, such as 0.5 or 250m."),
    option("--on", "on_node", metavar="NODE", help="Node to run on."),
    option("--project", metavar="NAME", help="Project to use when running an image."),
    option("--detach", "-d", "is_detached", is_flag=True, help="Run in the background and print the name."),
    more=(
        "The command runs exactly once on one node and is then removed. Ctrl-C stops it. Exits with the exit code "
        "of COMMAND.\n\nWith a SERVICE, the run uses its image, environment, files, volumes, networks and limits. A "
        "service takes precedence over an image with the same name.\n\nA detached run stays until `orca rm`; the "
        "last 10 finished runs of each project are kept. --json prints one JSON object per line: output chunks "
        "(stream, text), then exit_code."
    ),
    allow_interspersed_args=False,
)
async def run_command(session: Session, target: str, command: tuple[str, ...], is_detached: bool, **values: Any) -> int:
    """Run a one-off command."""
    import sys

    from orca.cli.progress import ProgressView
    from orca.commands.exec import ExecRecord
    from orca.commands.run_one_off import RunOutcome, make_run, run_to_completion, start_run
    from orca.model.ids import display_name

    if command and command[0] == "--":  # the parser keeps it after the first argument
        command = command[1:]
    console = session.console
    view = ProgressView(console)
    has_output = False

    def report(news: "Progress") -> None:
        if not has_output:
            view(news)

    def show(record: "LogRecord") -> None:
        nonlocal has_output
        if not has_output:
            has_output = True
            view.finish()
        if console.as_json:
            console.data(ExecRecord(stream=record.stream, text=record.text + "\n"), is_streamed=True)
            return
        out = sys.stderr if record.stream == "stderr" else console.out
        out.write(record.text + "\n")
        out.flush()

    options = _options(values)
    async with session.client() as client:
        spec = await make_run(client, target, command, options)
        if is_detached:
            await start_run(client, spec, report)
            if console.as_json:
                console.data(RunOutcome(service=spec.id))
            else:
                console.line(display_name(spec.id))
            return 0
        console.interrupt_note = f"{display_name(spec.id)} was stopped and removed."
        try:
            outcome = await run_to_completion(client, spec, show, report)
        finally:
            view.finish()
        console.interrupt_note = ""
    code = outcome.exit_code or 0
    if console.as_json:
        console.data(ExecRecord(exit_code=code), is_streamed=True)
    return code


def _options(values: dict[str, Any]) -> "RunOptions":
    from orca.commands.run_one_off import RunOptions
    from orca.errors import InvalidRequestError
    from orca.model.ids import DEFAULT_PROJECT, ProjectName
    from orca.model.spec import Resources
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
