"""Argument parsing, command dispatch, and the mapping from errors to exit codes."""

import os
import sys
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import asyncclick as click

from orca.cli.context_completion import complete_context
from orca.cli.interrupt import EXIT_INTERRUPTED, run_until_interrupt
from orca.cli.operating_system import check_command_runs_here
from orca.cli.output.console import Console, error_lines
from orca.cli.piped_input import remedy_for, warn_of_unread_input
from orca.cli.subcommands import HOST_COMMANDS, SUBCOMMANDS, find_subcommand, help_text, standard_form
from orca.version import VERSION

if TYPE_CHECKING:
    from orca.client import Credentials, NodeAddress, NodeClient, NodeReads
    from orca.client.context_failover import ContextFailover

EXIT_USAGE: Final = 2
EXIT_BROKEN_PIPE: Final = 141
CONTEXT_SETTINGS: Final = {"help_option_names": ["--help", "-h"], "max_content_width": 80}
_NOTICES: Final = "orca.notices"
_EPILOG: Final = "Global options: --node ADDRESS, --json, --quiet. See `orca help`."


class Session(NamedTuple):
    """Context passed to every command function."""

    console: Console
    node: str | None
    token: str | None = None
    ca_file: str | None = None
    aliases: tuple[tuple[str, str], ...] = ()
    """Each flag that the user gave in its older spelling, as (standard, older)."""
    context: str = ""
    """The value of `--context`. After `in_context`, the saved context in use, if there is one."""
    failover: ContextFailover | None = None

    def in_context(self) -> Session:
        """Return the session with the address and credentials of the selected context. Flags take precedence."""
        from orca.client.contexts import ContextStore, select_context

        name, saved = select_context(self.console.environ, self.context, self.node)
        if saved is None:
            return self._replace(context="")
        from orca.client.context_failover import ContextFailover

        failover = ContextFailover(ContextStore(self.console.environ), name, saved, self.console.note)
        token, ca_file = self.token or saved.token, self.ca_file or saved.ca_file
        return self._replace(context=name, node=saved.node, token=token, ca_file=ca_file, failover=failover)

    def spelling(self, flag: str) -> str:
        """Return `flag` as the user spelled it."""
        return dict(self.aliases).get(flag, flag)

    def address(self, timeout_s: float = 30.0, *, is_about_node: bool = False) -> NodeAddress:
        """Return the selected node. For a context, blocks until a working one is found. Raises OrcaError.

        A command that changes the connected node itself sets `is_about_node`, so that it never hits a substitute.
        """
        from orca.client import discover_node

        if self.failover is None:
            typed = self.node or self.console.environ.get("ORCA_NODE", "")
            if typed.startswith("https://"):
                from orca.client.https_port import resolve_address

                return resolve_address(typed, self.credentials().ca_file)
            return discover_node(self.node, self.console.environ)
        if is_about_node:
            return self.failover.first_only(self.credentials())
        return self.failover.choose(self.credentials(), timeout_s)

    @asynccontextmanager
    async def client(self, *, timeout_s: float = 30.0, is_about_node: bool = False) -> AsyncGenerator[NodeClient]:
        """Open a client for the node that `address` selects."""
        import trio

        from orca.client import open_client

        select = partial(self.address, timeout_s, is_about_node=is_about_node)
        address = select() if self.failover is None else await trio.to_thread.run_sync(select, abandon_on_cancel=True)
        async with open_client(address, timeout_s=timeout_s, credentials=self.credentials()) as client:
            yield client

    def reads(self, *, timeout_s: float = 30.0) -> NodeReads:
        """Return a blocking read-only client, which needs no event loop. `timeout_s` applies to each response."""
        from orca.client import plain_reads

        return plain_reads(self.address(timeout_s), timeout_s=timeout_s, credentials=self.credentials())

    def credentials(self) -> Credentials:
        """Return the API token and the CA used to verify the node."""
        from orca.client import find_credentials

        # Credentials in the environment may belong to another cluster than a saved context.
        return find_credentials({} if self.context else self.console.environ, self.token, self.ca_file)


class Notice(NamedTuple):
    """A remark on how an argument was understood. A warning is printed even with `--quiet` or `--json`."""

    text: str
    is_warning: bool = False


def add_notice(context: click.Context | None, notice: Notice) -> None:
    """Have `notice` printed before the command that is being parsed asks or does anything."""
    if context is not None:
        context.meta.setdefault(_NOTICES, []).append(notice)


class Invocation(NamedTuple):
    """Parsed command line. `perform` runs it, inside trio if `needs_trio`.

    Without trio, `perform` may still return a coroutine, but that coroutine never suspends.
    """

    session: Session
    perform: Callable[[], Any]
    needs_trio: bool
    input_remedy: str = ""
    """The advice to give if the command succeeds without reading its piped input."""
    question: str = ""
    """The confirmation to get first, in a terminal."""
    notices: tuple[Notice, ...] = ()


class _AliasedOption(click.Option):
    """An option that is also accepted under an older flag, which help does not show."""

    def __init__(self, names: Sequence[str], alias: str, **settings: Any) -> None:
        super().__init__(names, **settings)
        self.alias = alias


@cache
def global_options() -> tuple[click.Option, ...]:
    """Return the options that every command accepts."""
    return (
        click.Option(["--node"], metavar="ADDRESS", hidden=True),
        click.Option(["--context", "context_name"], metavar="NAME", hidden=True, shell_complete=complete_context),
        click.Option(["--token", "api_token"], metavar="TOKEN", hidden=True),
        click.Option(["--ca", "ca_file"], metavar="FILE", hidden=True),
        click.Option(["--json", "as_json"], is_flag=True, hidden=True),
        click.Option(["--quiet", "-q", "is_quiet"], is_flag=True, hidden=True),
    )


def _aliased(params: Sequence[click.Parameter]) -> list[_AliasedOption]:
    return [one for one in params if isinstance(one, _AliasedOption)]


def _merge_aliases(params: Sequence[click.Parameter], values: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    """Move the values of older flags to their standard parameters in `values`. Return the pairs that were used."""
    context, used = click.get_current_context(), []
    for one in _aliased(params):
        value = values.pop(f"older_{one.name}")
        if value is None or value is False:
            continue
        if context.get_parameter_source(str(one.name)) is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{one.opts[0]} and {one.alias} are the same option; remove {one.alias}", context)
        values[str(one.name)] = value
        used.append((one.opts[0], one.alias))
    return tuple(used)


class Command(click.Command):
    """A command that can be run. `path` is its name with those of its groups, such as `backup now`.

    `function` receives the session and its parameters and returns an exit code (None means 0). An `async` function
    runs inside trio unless `is_plain` (a flag, or a predicate on the parameters) declares that it never suspends, as
    with `Session.reads`.

    `confirm` is the question to ask in a terminal first, and adds `--yes`. It is a template with the parameters as
    fields, or a function of the parameters that returns an empty string if nothing is destroyed.
    """

    def __init__(
        self,
        path: str,
        function: Callable[..., Any],
        params: Sequence[click.Parameter],
        description: str,
        *,
        examples: Sequence[str],
        is_plain: bool | Callable[..., bool] = False,
        confirm: str | Callable[..., str] = "",
        **settings: Any,
    ) -> None:
        self.path, self.function, self.examples = path, function, examples
        self._is_plain, self._confirm = is_plain, confirm
        own = {flag for param in params for flag in param.opts}
        older = [
            click.Option([param.alias, f"older_{param.name}"], is_flag=param.is_flag, hidden=True)
            for param in _aliased(params)
        ]
        # A command that asks nothing accepts --yes too, so that a script need not know which ones ask.
        yes = yes_option("skips_question", hidden=not confirm)
        super().__init__(
            path.rpartition(" ")[2],
            params=[*params, *older, *(param for param in (yes, *global_options()) if own.isdisjoint(param.opts))],
            callback=self._invocation,
            help=description,
            short_help=description.partition("\n")[0],
            epilog=_EPILOG,
            context_settings={**CONTEXT_SETTINGS, **settings},
        )

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the examples before the epilog."""
        with formatter.section("Examples"):
            formatter.write("".join(f"  {example}\n" for example in self.examples))
        super().format_epilog(ctx, formatter)

    def _invocation(
        self,
        *,
        node: str | None,
        context_name: str | None,
        ca_file: str | None,
        as_json: bool,
        is_quiet: bool,
        api_token: str | None = None,
        skips_question: bool = False,
        **values: Any,
    ) -> Invocation:
        root = click.get_current_context().find_root().params
        console = Console(as_json=as_json or root["as_json"], is_quiet=is_quiet or root["is_quiet"])
        token, aliases = api_token or root["api_token"], _merge_aliases(self.params, values)
        context = context_name or root["context_name"] or ""
        session = Session(console, node or root["node"], token, ca_file or root["ca_file"], aliases, context)
        command = self.path.partition(" ")[0]
        check_command_runs_here(command)
        is_for_host = command in HOST_COMMANDS

        def perform(**given: Any) -> Any:
            return self.function(session if is_for_host else session.in_context(), **given)

        # CO_COROUTINE; avoids importing `inspect`
        is_async = bool(self.function.__code__.co_flags & 0x80)
        is_plain = self._is_plain(**values) if callable(self._is_plain) else self._is_plain
        return Invocation(
            session,
            partial(perform, **values),
            needs_trio=is_async and not is_plain,
            input_remedy=remedy_for(self.path, values.values()),
            question="" if skips_question else self._question(values),
            notices=tuple(click.get_current_context().meta.get(_NOTICES, ())),
        )

    def _question(self, values: dict[str, Any]) -> str:
        if callable(self._confirm):
            return self._confirm(**values)
        fields = {name: ", ".join(value) if isinstance(value, tuple) else value for name, value in values.items()}
        return self._confirm.format_map(fields)


def table_help(name: str, more: str) -> str:
    """Return the summary of `name` in the command table, followed by `more`."""
    found = find_subcommand(name)
    assert found is not None, f"{name} is not in orca.cli.subcommands"
    return f"{found.summary}\n\n{more}".rstrip()


def subcommand(
    name: str, *params: click.Parameter, more: str = "", **settings: Any
) -> Callable[[Callable[..., Any]], Command]:
    """Register a function as `orca NAME`. `more` follows the summary in its help. See `Command` for the settings."""
    return lambda function: Command(name, function, params, table_help(name, more), **settings)


def yes_option(name: str = "is_confirmed", *, hidden: bool = False) -> click.Option:
    """Create `--yes`, for a command that asks its own question."""
    return click.Option(["--yes", "-y", name], is_flag=True, hidden=hidden, help="Do not ask for confirmation.")


def option(*names: str, alias: str = "", **settings: Any) -> click.Option:
    """Create an `asyncclick.Option`. `alias` is an older spelling that is accepted but not shown."""
    return _AliasedOption(names, alias, **settings) if alias else click.Option(names, **settings)


def argument(name: str, **settings: Any) -> click.Argument:
    """Create an `asyncclick.Argument`."""
    return click.Argument([name], **settings)


class SubcommandGroup(click.Group):
    """Root command group. Imports a subcommand's module on first use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names in table order."""
        return [one.name for one in SUBCOMMANDS]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Load the command called `cmd_name`, or return None."""
        found = find_subcommand(cmd_name)
        if found is None:
            return None
        command = getattr(import_module(found.module), f"{found.name}_command")
        assert isinstance(command, click.Command)
        return command

    async def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that `args` starts with. The error for an unknown one suggests others."""
        args = standard_form(args)
        if args[0] == "help" and len(args) > 1:
            args = standard_form(args[1:])
            if not ctx.resilient_parsing:
                args.insert(1, "--help")  # at the end, `exec` and `run` would take it for part of their command
        if find_subcommand(args[0]) is None and not ctx.resilient_parsing and not args[0].startswith("-"):
            from orca.cli.suggestions import did_you_mean

            raise click.UsageError(f"No such command {args[0]!r}. {did_you_mean(args[0])}".rstrip(), ctx)
        return await super().resolve_command(ctx, args)

    def get_help(self, ctx: click.Context) -> str:
        """Return the same text as `orca --help`."""
        return help_text().rstrip("\n")


def make_group() -> SubcommandGroup:
    """Build the root parser."""

    def show_version(ctx: click.Context, _: click.Parameter, is_wanted: bool) -> None:
        if is_wanted and not ctx.resilient_parsing:
            from orca.build_commit import commit, describe

            click.echo(f"orca {describe(VERSION, commit())}")
            raise click.exceptions.Exit(0)

    version = click.Option(["--version"], is_flag=True, expose_value=False, is_eager=True, callback=show_version)
    return SubcommandGroup(
        "orca",
        params=[*global_options(), version],
        context_settings=CONTEXT_SETTINGS,
        no_args_is_help=False,
        invoke_without_command=False,
    )


def run_program(args: Sequence[str]) -> int:
    """Parse `args`, run the command, report any error, and return the exit code."""
    wants_json = "--json" in args[: args.index("--")] if "--" in args else "--json" in args
    console = Console(as_json=wants_json)
    try:
        try:
            parsed = run_without_loop(make_group().main(list(args), prog_name="orca", standalone_mode=False))
            if not isinstance(parsed, Invocation):
                code = int(parsed or 0)
            else:
                console = parsed.session.console
                code = _perform(parsed)
                if code == 0 and parsed.input_remedy:
                    warn_of_unread_input(console, parsed.input_remedy)
            sys.stdout.flush()
            return code
        except BaseException as error:  # noqa: BLE001 - bugs are re-raised
            return _handle_error(first_error(error), console)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_BROKEN_PIPE


def run_without_loop(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine that never suspends and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    coroutine.close()
    raise AssertionError(f"{coroutine} suspended, but no event loop is running")


def _perform(invocation: Invocation) -> int:
    from orca.client.ssh import MAY_PROMPT
    from orca.commands.ambiguous_names import CHOOSER

    for notice in invocation.notices:
        if notice.is_warning:
            invocation.session.console.warning(notice.text)
        else:
            invocation.session.console.note(notice.text)
    if invocation.question:
        from orca.cli.confirmation import confirm

        confirm(invocation.session.console, invocation.question)
    MAY_PROMPT.set(True)
    token = CHOOSER.set(partial(_choose_by_directory, invocation.session.console, set()))
    try:
        if not invocation.needs_trio:
            result = invocation.perform()
            return int((run_without_loop(result) if isinstance(result, Coroutine) else result) or 0)
        import trio

        return trio.run(run_until_interrupt, invocation.perform)
    finally:
        CHOOSER.reset(token)


def _choose_by_directory(console: Console, reported: set[str], ids: Sequence[str]) -> str | None:
    from orca.cli.directory_project import choose

    return choose(console, reported, ids)


def first_error(error: BaseException) -> BaseException:
    """Reduce nested exception groups to a KeyboardInterrupt if there is one, else to the first error."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    leaves = [first_error(one) for one in error.exceptions]
    return next((leaf for leaf in leaves if isinstance(leaf, KeyboardInterrupt)), leaves[0])


def _handle_error(error: BaseException, console: Console) -> int:
    """Report an expected error and return its exit code. Re-raise anything else."""
    from orca.errors import OrcaError

    if isinstance(error, OrcaError):
        return report_error(error, console)
    if isinstance(error, click.UsageError):
        return _report_usage_error(error, console)
    if isinstance(error, (KeyboardInterrupt, click.Abort, EOFError)):
        console.keep_live()
        if console.interrupt_note and not console.as_json:
            console.problem("")
            console.problem(console.interrupt_note)
        return EXIT_INTERRUPTED
    raise error


def report_error(error: Any, console: Console) -> int:
    """Print an OrcaError as text or JSON and return its exit code."""
    sys.stdout.flush()
    if console.as_json:
        import msgspec

        from orca.errors import to_body

        console.problem(msgspec.json.encode({"error": to_body(error)}).decode())
    else:
        for index, line in enumerate(error_lines(error)):
            console.problem(line, "red bold" if index == 0 else "")
    return int(error.exit_code)


def _report_usage_error(error: click.UsageError, console: Console) -> int:
    message = error.format_message()
    where = error.ctx.command_path if error.ctx is not None else "orca"
    if console.as_json:
        import msgspec

        body = {"code": "usage", "message": message, "hint": f"{where} --help"}
        console.problem(msgspec.json.encode({"error": body}).decode())
    else:
        console.problem(f"error: {message}", "red bold")
        console.problem(f"hint: {where} --help")
    return EXIT_USAGE
