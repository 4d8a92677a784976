"""`orca up` and `orca join`: run a node in this process or as a unit. The only CLI module that imports `node`."""

import gc
import sys
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any

from orca.cli.arguments.drill_options import DRILL_OPTIONS, RESTIC_OPTION, check_drill_options
from orca.cli.arguments.node_options import NODE_OPTIONS, node_config
from orca.cli.arguments.time_option import BackupSelector
from orca.cli.parser_and_dispatch import Session, argument, first_error, option, report_error, subcommand

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from orca.config import NodeConfig
    from orca.model.access.join_token import JoinOptions
    from orca.model.backups.views import RestoreOptions

_INSTALL_OPTIONS = (
    option("--install", "is_installed", is_flag=True, help="Run the node as a systemd unit; see `orca system`."),
    option("--unit", "unit_name", metavar="NAME", help="Name of the unit for --install (default: orca)."),
)


@subcommand(
    "up",
    option(
        "--restore",
        metavar="FILE|URL",
        help="Restore the cluster from a backup file or repository into an empty data directory.",
    ),
    option(
        "--at",
        type=BackupSelector(),
        help="Restore this backup of the repository, or the last up to a time. A date without a zone is UTC.",
    ),
    option(
        "--restore-nodes",
        type=int,
        metavar="N",
        help="Restore the repository's volumes once the cluster has N nodes (default: 1).",
    ),
    RESTIC_OPTION,
    *DRILL_OPTIONS,
    option("--restore-only", is_flag=True, help="Restore the state and exit; `orca up` continues from there."),
    option(
        "--recovery-key-file",
        metavar="FILE",
        help="File with the backup's recovery key (default: $ORCA_RECOVERY_KEY, or prompt).",
    ),
    *_INSTALL_OPTIONS,
    *NODE_OPTIONS,
    more=(
        "Runs until SIGTERM or Ctrl-C; with --install, it returns once the unit is ready. "
        "Containers keep running and are adopted at the next start. With an empty "
        "data directory, the node creates a new cluster; use `orca token create` to add more nodes. Logs go to "
        "standard error. With --json, the node's details are printed to standard output once it is ready."
    ),
    examples=["orca up", "orca up --install --config cluster.toml"],
)
def up_command(
    session: Session,
    restore: str | None,
    recovery_key_file: str | None,
    is_installed: bool,
    unit_name: str | None,
    **values: Any,
) -> int:
    """Run a node."""
    from orca.errors import InvalidRequestError

    at, nodes, is_only = values.pop("at"), values.pop("restore_nodes"), values.pop("restore_only")
    is_drill, takes_over, console = values.pop("is_drill"), values.pop("takes_over"), session.console
    check_drill_options(is_restore=restore is not None, is_drill=is_drill, takes_over=takes_over)
    restic_options = values.pop("restic_options")
    if restore is None and (at or restic_options or nodes is not None or is_only):
        raise InvalidRequestError("--at, --option, --restore-nodes and --restore-only require --restore")
    if (is_only and is_installed) or (nodes is not None and nodes < 1):
        raise InvalidRequestError("--restore-only excludes --install, and --restore-nodes must be at least 1")
    _check_unit_name(unit_name, is_installed=is_installed)
    config = node_config(values["config_file"], values)
    options = None
    if restore is not None:
        from orca.cli.arguments.recovery_key_input import read_recovery_key
        from orca.cli.confirmation import agrees, can_ask
        from orca.model.backups.views import RestoreOptions

        options = RestoreOptions(
            file=restore,
            read_key=partial(read_recovery_key, session.console, recovery_key_file),
            read_environment=lambda: session.console.environ,
            restic_options=restic_options,
            at=at or "",
            nodes=nodes or 1,
            is_drill=is_drill,
            takes_over=takes_over,
            agrees=lambda question: can_ask(console) and agrees(console, question),
            warn=console.line if is_only and not console.as_json else None,  # `orca init` passes the output on
        )
    if not (is_installed or is_only):
        return _run(session, config, restore=options)
    if options is None:
        return _install(session, values, unit_name, None)
    import trio

    from node.agent.main import restore_node

    if is_only:
        trio.run(restore_node, config, options)
        return 0
    return _install(session, values, unit_name, partial(restore_node, restore=options))


@subcommand(
    "join",
    argument("peers", nargs=-1, required=True, metavar="PEER..."),
    option(
        "--token", metavar="TOKEN", help="Join token from `orca token create`; visible to other users of this host."
    ),
    option("--token-file", metavar="FILE", help="File with the join token."),
    option("--join-only", "is_only", is_flag=True, help="Join and exit; start the node later with `orca up`."),
    *_INSTALL_OPTIONS,
    *NODE_OPTIONS,
    more=(
        "PEER is the mesh address of an existing node: HOST or HOST:PORT (default port: 6881). The token is read "
        "from --token-file or $ORCA_JOIN_TOKEN, or prompted for. It pins the cluster CA, so nothing is sent to any "
        "other server. Running the command again with the same data directory starts the same node and does not use "
        "the token again. With --install, the token is not stored in the unit."
    ),
    examples=["orca join 10.0.0.5 --token-file token.txt"],
)
def join_command(
    session: Session,
    peers: tuple[str, ...],
    token: str | None,
    token_file: str | None,
    is_only: bool,
    is_installed: bool,
    unit_name: str | None,
    **values: Any,
) -> int:
    """Join a cluster."""
    from orca.errors import InvalidRequestError
    from orca.model.access.join_token import JoinOptions

    _check_unit_name(unit_name, is_installed=is_installed)
    if is_only and is_installed:
        raise InvalidRequestError("--join-only and --install are mutually exclusive")
    config = node_config(values["config_file"], values)
    options = JoinOptions(peers=peers, token=_validate_token(_read_token(session, token, token_file)))
    if not (is_only or is_installed):
        return _run(session, config, join=options)
    import trio

    from node.agent.main import join_node

    if is_installed:
        return _install(session, values, unit_name, partial(join_node, join=options))
    trio.run(join_node, config, options)
    return 0


def _check_unit_name(unit_name: str | None, *, is_installed: bool) -> None:
    from orca.errors import InvalidRequestError

    if unit_name is not None and not is_installed:
        raise InvalidRequestError("--unit requires --install")


def _run(
    session: Session, config: NodeConfig, join: JoinOptions | None = None, restore: RestoreOptions | None = None
) -> int:
    """Run the node in this process and return its exit code."""
    # The node's modules create about 100,000 objects that live as long as the process. Collections during the import
    # would scan them again and again. Freezing them also shortens every later full collection, which blocks the node.
    gc.disable()
    try:
        _import_structlog_without_rich()
        from node.agent.main import run_node

        gc.freeze()
    finally:
        gc.enable()

    console = session.console
    is_in_unit = "NOTIFY_SOCKET" in console.environ
    try:
        run_node(config, partial(console.data, is_streamed=True) if console.as_json else lambda _: None, join, restore)
    except Exception as error:
        from orca.cli.systemd.restart_policy import EXIT_NEEDS_OPERATOR, is_permanent_start_failure

        if not (is_in_unit and is_permanent_start_failure(first_error(error))):
            raise
        report_error(first_error(error), console)
        return EXIT_NEEDS_OPERATOR
    return 0


def _import_structlog_without_rich() -> None:
    """Import structlog, which would otherwise load Rich and Pygments wherever another package has installed them.

    structlog uses them only to decorate tracebacks, and a node logs plain ones.
    """
    if "rich" in sys.modules:
        return

    sys.modules["rich"] = None  # type: ignore[assignment]  # makes `import rich` raise ImportError
    try:
        import_module("structlog")
    finally:
        del sys.modules["rich"]


def _install(
    session: Session,
    values: dict[str, Any],
    unit_name: str | None,
    prepare: Callable[[NodeConfig], Awaitable[None]] | None,
) -> int:
    """Run the node as a unit. `prepare` joins or restores in this process, so the unit needs no token or key."""
    import trio

    from orca.cli.systemd.installation import install_unit
    from orca.cli.systemd.systemctl import Systemd
    from orca.cli.systemd.unit_plan import plan_unit
    from orca.cli.systemd.unit_status import print_installed

    console = session.console
    systemd = Systemd(console.environ)
    plan = plan_unit(systemd, values, unit_name)
    installed = install_unit(systemd, plan, prepare and partial(trio.run, prepare, plan.config))
    if console.as_json:
        console.data(installed.status.node, is_streamed=True)
    else:
        print_installed(console, installed)
    return 0


def _read_token(session: Session, token: str | None, token_file: str | None) -> str:
    """Read the join token from a flag, a file, the environment or a prompt."""
    from getpass import getpass

    from orca.errors import InvalidRequestError
    from orca.model.access.join_token import TOKEN_ENV
    from orca.text import read_text_file

    if token is not None and token_file is not None:
        raise InvalidRequestError("--token and --token-file are mutually exclusive")
    if token is not None:
        return token
    if token_file is not None:
        return read_text_file(token_file).strip()
    found = session.console.environ.get(TOKEN_ENV, "")
    if found:
        return found
    if sys.stdin.isatty():
        return getpass("Join token (hidden): ")
    raise InvalidRequestError(
        f"missing join token: set ${TOKEN_ENV} or use --token-file",
        hint="run `orca token create` on a node of the cluster",
    )


def _validate_token(token: str) -> str:
    from orca.errors import InvalidRequestError
    from orca.model.access.join_token import parse_join_token

    try:
        return parse_join_token(token).text()
    except ValueError as error:
        raise InvalidRequestError(str(error)) from error
