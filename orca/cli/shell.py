"""`orca shell`: the interactive shell."""

import os
import signal
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orca.cli.alerting.ask import CONVERSATION
from orca.cli.parser_and_dispatch import Session, make_group, option, report_error, run_without_loop, subcommand
from orca.cli.subcommands import ALIASES, SUBCOMMANDS, command_list, is_read_only, standard_form
from orca.text import read_standard_input

if TYPE_CHECKING:
    from orca.repl.cluster_cache import ClusterCache
    from orca.repl.line_execution import Session as Shell

ASK_S: Final = 2.0
ASK_SSH_S: Final = 5.0
"""Includes connecting, perhaps through a jump host."""
_GREETING_S: Final = 4.0
"""How long the first prompt may wait for the summary of the firing alerts."""
_EXCLUDED_COMMANDS: Final = frozenset({"shell", "completion"})
_CREDENTIAL_VARIABLES: Final = ("ORCA_TOKEN", "ORCA_TOKEN_FILE", "ORCA_CA")
_HOW: Final = (
    "Enter any command without the leading `orca`. Tab completes services, replicas, nodes, revisions and "
    "secrets, `?` after a command or a space shows help, and Ctrl-R searches earlier commands. A sentence that is "
    "not a command, and any line that ends in `?`, is passed to `ask`. `>` and `>>` write the output to a file.\n\n"
    "\b\nFor example:\n"
    "  watch status\n"
    "  logs web | grep error | tail 5\n"
    "  status --json | json services[].name\n"
    "  export web > web.toml\n"
    "  what's wrong with web?\n\n"
    "If the connected node fails, the shell switches to another one. Without an SSH context, a node on another "
    "host must run with `--api 0.0.0.0:6880` and requires $ORCA_TOKEN and $ORCA_CA.\n\n"
    "Without a terminal, the shell runs the commands on standard input and exits with the code of the first one"
    " that fails. There and with `-c`, a sentence without `?` is answered but fails with code 2, because it may be a"
    " mistyped command."
)


@subcommand(
    "shell",
    option("--command", "-c", metavar="LINE", help="Run one command line and exit."),
    more=_HOW,
    examples=["orca shell", "orca shell -c 'ps | grep web'"],
)
def shell_command(session: Session, command: str | None) -> int:
    """Start the shell."""
    from orca.cli.conversation import Conversation
    from orca.cli.sentences import is_sentence
    from orca.repl.line_execution import Commands
    from orca.repl.line_execution import Session as Shell

    signal.signal(signal.SIGINT, signal.default_int_handler)
    inherited = {name: os.environ.get(name) for name in _CREDENTIAL_VARIABLES}
    conversation = Conversation()

    def enter_context() -> str:
        nonlocal session
        from orca.client.contexts import ContextStore

        name = ContextStore(os.environ).load().current
        entered = Session(session.console, None, context=name).in_context()
        address = _shell_address(entered)
        for variable, value in inherited.items():
            os.environ.pop(variable, None)
            os.environ.update({} if value is None else {variable: value})
        session = entered
        conversation.clear()  # its names belong to the previous cluster
        export_credentials(session)
        return address

    commands = Commands(
        run=_run,
        ask=lambda address: fetch_cluster_state(session, address),
        ask_alerts=lambda address: _fetch_alerts(session, address),
        tell=lambda error: report_error(error, session.console),
        names=tuple(one.name for one in SUBCOMMANDS if one.name not in _EXCLUDED_COMMANDS),
        repeatable=is_read_only,
        help_of=_help_of,
        enter_context=enter_context,
        aliases=ALIASES,
        is_sentence=is_sentence,
    )
    export_credentials(session)
    CONVERSATION.set(conversation)
    shell = Shell(commands, str(session.address()))
    shell.refresh()
    if command is not None:
        return shell.run_text(command, stops_at_failure=True)
    if not sys.stdin.isatty():
        return shell.run_text(read_standard_input(), stops_at_failure=True)
    return _interact(session, shell)


def _shell_address(session: Session) -> str:
    from orca.errors import OrcaError

    try:
        return str(session.address())
    except OrcaError as error:
        # The next line must not run against the previous context.
        raise SystemExit(report_error(error, session.console)) from error


def _interact(session: Session, shell: Shell) -> int:
    from orca.repl.prompt import Prompt

    _show_firing_alerts(session, shell.address)
    prompt = Prompt(shell, complete, history=_history(session))
    with shell.probing():
        while not shell.is_over:
            try:
                shell.run_text(prompt.read())
            except KeyboardInterrupt:
                continue
            except EOFError:
                break
    return 0


def _show_firing_alerts(session: Session, address: str) -> None:
    from orca.cli.alerting.digest import show_overview
    from orca.client import parse_address, plain_reads
    from orca.errors import OrcaError

    reads = plain_reads(parse_address(address), timeout_s=_GREETING_S, credentials=session.credentials())
    try:
        overview = run_without_loop(reads.alerts()).overview
    except OrcaError:
        return  # the toolbar says that the alerts are unknown
    if overview is not None and overview.facts:
        show_overview(overview, session.console)


def _run(words: Sequence[str]) -> int:
    from orca.cli.main import run

    return run(words)


def fetch_cluster_state(session: Session, address: str) -> ClusterCache:
    """Fetch the cluster state from `address`. Raises OrcaError if there is no response in time."""
    from msgspec.structs import replace

    from orca.client import parse_address, plain_reads
    from orca.repl.cluster_cache import fetch_state

    node = parse_address(address)
    reads = plain_reads(node, timeout_s=ASK_SSH_S if node.ssh else ASK_S, credentials=session.credentials())
    known: ClusterCache = run_without_loop(fetch_state(reads))
    if session.failover is None or session.failover.saved.cluster != known.cluster:
        return known
    saved = {one.name: one.address for one in reversed(session.failover.saved.nodes) if one.name in known.apis}
    return replace(known, apis=saved if node.ssh else {**known.apis, **saved})


def _fetch_alerts(session: Session, address: str) -> ClusterCache:
    from orca.client import parse_address, plain_reads
    from orca.repl.cluster_cache import fetch_alert_count

    known: ClusterCache = run_without_loop(
        fetch_alert_count(plain_reads(parse_address(address), credentials=session.credentials()))
    )
    return known


def export_credentials(session: Session) -> None:
    """Export this process's credentials to the commands that it runs."""
    for name in _CREDENTIAL_VARIABLES if session.context else ():
        os.environ.pop(name, None)
    for name, value in (("ORCA_TOKEN", session.token), ("ORCA_CA", session.ca_file)):
        if value:
            os.environ[name] = value


def _help_of(words: Sequence[str]) -> str:
    if not words:
        return command_list()
    import asyncclick as click

    command: click.Command = make_group()
    context = None
    for word in standard_form(words):
        found = command.get_command(click.Context(command), word) if isinstance(command, click.Group) else None
        if found is not None:
            command, context = found, click.Context(found, context, found.name, **found.context_settings)
    assert context is not None, f"{words[0]} is a known command"
    return command.get_help(context)


def complete(words: Sequence[str], begun: str, known: ClusterCache) -> Iterable[tuple[str, str]]:
    """Return completions and their help for `begun` after `words`, without contacting a node."""
    from asyncclick.shell_completion import ShellComplete

    completer = ShellComplete(make_group(), {"obj": known}, "orca", "_ORCA_COMPLETE")
    found = run_without_loop(completer.get_completions(list(words), begun))
    return [(one.value, one.help or "") for one in found if one.type == "plain" and one.value not in _EXCLUDED_COMMANDS]


def _history(session: Session) -> Path | None:
    """Return the history file, readable only by its owner, or None if it cannot be created."""
    environ = session.console.environ
    state = environ.get("XDG_STATE_HOME") or f"{environ.get('HOME') or Path.home()}/.local/state"
    path = Path(state) / "orca" / "shell_history"
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.touch(mode=0o600)
    except OSError:
        return None
    return path
