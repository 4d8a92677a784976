"""The `orca context` command."""

from typing import TYPE_CHECKING, Any

from orca.cli.command_group import CommandGroup
from orca.cli.context_completion import complete_context
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.client.contexts import Contexts, ContextStore

context_command = CommandGroup(
    "context",
    default="ls",
    more=(
        "--context and $ORCA_CONTEXT select a context for one command. --node and $ORCA_NODE bypass contexts. Tokens "
        "are stored in ~/.config/orca/contexts.json, readable only by you."
    ),
)


def _store(session: Session) -> ContextStore:
    from orca.client.contexts import ContextStore

    return ContextStore(session.console.environ)


def _in_use(session: Session) -> str:
    from orca.client.contexts import select_context

    return select_context(session.console.environ, session.context or None, None)[0]


def _view(session: Session, saved: Contexts, name: str, in_use: str) -> dict[str, Any]:
    from orca.client import discover_node
    from orca.client.contexts import SavedContext

    found = saved.find(name) or SavedContext(node=str(discover_node(None, session.console.environ)))
    return {
        "name": name,
        "node": found.node,
        "nodes": [{"address": one.address, "name": one.name} for one in found.candidates],
        "has_token": bool(found.token),
        "ca_file": found.ca_file,
        "is_current": name == in_use,
    }


@context_command.subcommand("ls", examples=["orca context ls"])
def _ls(session: Session) -> None:
    """List contexts and mark the one in use."""
    from orca.cli.output.text_layout import Column
    from orca.client.contexts import DEFAULT_CONTEXT
    from orca.errors import NotFoundError

    console, saved = session.console, _store(session).load()
    try:
        in_use = _in_use(session)
    except NotFoundError as error:
        console.note(f"warning: {error.message}", "yellow")
        in_use = ""
    views = [_view(session, saved, name, in_use) for name in (DEFAULT_CONTEXT, *sorted(saved.contexts))]
    if console.as_json:
        console.data({"contexts": views})
    elif console.is_quiet:
        console.line("\n".join(one["name"] for one in views))
    else:
        rows = [
            [
                f"{view['name']} *" if view["is_current"] else view["name"],
                _nodes_text(view),
                "saved" if view["has_token"] else "",
            ]
            for view in views
        ]
        console.table((Column("NAME"), Column("NODE"), Column("TOKEN")), rows)


def _nodes_text(view: dict[str, Any]) -> str:
    first, *others = view["nodes"]
    return str(first["address"]) + (f" (+{len(others)})" if others else "")


@context_command.subcommand(
    "show", argument("name", required=False, shell_complete=complete_context), examples=["orca context show prod"]
)
def _show(session: Session, name: str | None) -> None:
    """Show a context, without its token."""
    from orca.cli.output.text_layout import clean

    saved = _store(session).load()
    if name is None:
        name = _in_use(session)
    console, view = session.console, _view(session, saved, name, _in_use(session))
    if console.as_json:
        console.data(view)
        return
    console.line(name)
    if not console.is_quiet:
        for one in view["nodes"]:
            console.line(clean(f"  node:  {one['address']}  {one['name']}".rstrip()))
        console.line(f"  token: {'saved' if view['has_token'] else 'none'}")
        if not view["node"].startswith("ssh://"):
            console.line(f"  CA:    {view['ca_file'] or 'system trust store'}")


@context_command.subcommand(
    "add",
    argument("name"),
    argument("given", nargs=-1, metavar="ADDRESS..."),
    option("--force", "-f", "is_forced", is_flag=True, help="Replace a context of the same name."),
    examples=[
        "orca context add prod ssh://root@203.0.113.5",
        "orca context add team https://orca.example.com",
        "orca context add ci https://10.0.0.5:6880 --token @token.txt --ca ca.pem",
    ],
)
def _add(session: Session, name: str, given: tuple[str, ...], is_forced: bool) -> None:
    """Save a cluster's addresses, with the given --token and --ca.

    A context learns the cluster's other nodes when it is used, and falls back to them.
    """
    from orca.client import find_credentials
    from orca.client.contexts import SavedContext, SavedNode, check_context_name
    from orca.errors import ConflictError, InvalidRequestError

    if bool(given) == bool(session.node):
        raise InvalidRequestError(
            "give the cluster's addresses either as arguments or with --node", hint="orca context add NAME ADDRESS..."
        )
    check_context_name(name)
    store = _store(session)
    # Only flags count: a token in the environment may belong to another cluster.
    credentials = find_credentials({}, session.token, session.ca_file)
    if credentials.ca_file:
        credentials.tls()

    typed = [session.node] if session.node else given
    addresses = list(dict.fromkeys(_with_port(session, text, credentials.ca_file) for text in typed))
    nodes = tuple(SavedNode(address=one) for one in addresses) if len(addresses) > 1 else ()

    def add(saved: Contexts) -> None:
        if name in saved.contexts and not is_forced:
            raise ConflictError(f"context {name} already exists", hint="use --force to replace it")
        ca_file = credentials.ca_file and store.keep_ca(credentials.ca_file)
        saved.contexts[name] = SavedContext(node=addresses[0], token=credentials.token, ca_file=ca_file, nodes=nodes)

    store.change(add)
    _report(session, {"added": name}, f"saved context {name}; select it with: orca context use {name}")


def _with_port(session: Session, text: str, ca_file: str) -> str:
    """Return the address to save, and say so if its port is a guess."""
    from orca.client.https_port import HTTPS_PORT, may_be_domain, resolve_address

    address = resolve_address(text, ca_file)
    if may_be_domain(text) and address.port != HTTPS_PORT:
        session.console.note(
            f"Orca does not respond on port {HTTPS_PORT} of {address.host}, so the context uses {address}; "
            f"if that name is the cluster's domain, add it again as https://{address.host}:{HTTPS_PORT} with --force",
            "yellow",
        )
    return str(address)


@context_command.subcommand(
    "use", argument("name", shell_complete=complete_context), examples=["orca context use prod"]
)
def _use(session: Session, name: str) -> None:
    """Make a context current; `default` is the local node."""

    def use(saved: Contexts) -> None:
        saved.find(name)
        saved.current = name

    _store(session).change(use)
    _report(session, {"current": name}, f"current context is now {name}")
    for variable in ("ORCA_NODE", "ORCA_CONTEXT", "ORCA_DATA_DIR"):
        if session.console.environ.get(variable):
            session.console.note(f"warning: ${variable} is set and overrides the current context", "yellow")


@context_command.subcommand(
    "rm",
    argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=complete_context),
    option("--force", "-f", "is_forced", is_flag=True, help="Remove even the current context."),
    confirm="Remove context {names}, with any saved token?",
    examples=["orca context rm staging"],
)
def _rm(session: Session, names: tuple[str, ...], is_forced: bool) -> None:
    """Remove contexts. Their clusters are not changed."""
    from orca.client.contexts import DEFAULT_CONTEXT
    from orca.errors import ConflictError, InvalidRequestError

    def remove(saved: Contexts) -> None:
        for name in dict.fromkeys(names):
            if saved.find(name) is None:
                raise InvalidRequestError(f"the context {name} is built in and cannot be removed")
            if name == saved.current and not is_forced:
                raise ConflictError(f"context {name} is current", hint="switch to another one first, or use --force")
            del saved.contexts[name]
        if saved.current in names:
            saved.current = DEFAULT_CONTEXT

    _store(session).change(remove)
    _report(session, {"removed": names}, f"removed {', '.join(names)}")


def _report(session: Session, result: dict[str, Any], text: str) -> None:
    if session.console.as_json:
        session.console.data(result)
    else:
        session.console.note(text)
