"""The `orca context` command."""

from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.context_completion import complete_context
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.client.contexts import Contexts, ContextStore

_USAGE: Final = "ls | add NAME ADDRESS... | use NAME | show [NAME] | rm NAME..."


def _complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    words = tuple(ctx.params.get("words") or ())
    if not words:
        return [word for word in ("add", "ls", "rm", "show", "use") if word.startswith(incomplete)]
    return complete_context(ctx, param, incomplete) if words[0] in {"use", "show", "rm"} else []


@subcommand(
    "context",
    argument("words", nargs=-1, metavar=f"[{_USAGE}]", shell_complete=_complete),
    option("--force", "-f", "is_forced", is_flag=True, help="add: replace a context. rm: remove the current one."),
    more=(
        "\b\nls     List contexts and mark the one in use\n"
        "add    Save a cluster's addresses, with the given --token and --ca\n"
        "use    Make a context current; `default` is the local node\n"
        "show   Show a context, without its token\n"
        "rm     Remove contexts\n\n"
        "\b\nExamples:\n"
        "  orca context add prod ssh://root@203.0.113.5\n"
        "  orca context add ci https://10.0.0.5:6880 --token @token.txt --ca ca.pem\n\n"
        "A context learns the cluster's other nodes when it is used, and falls back to them.\n\n"
        "--context and $ORCA_CONTEXT select a context for one command. --node and $ORCA_NODE bypass contexts. Tokens "
        "are stored in ~/.config/orca/contexts.json, readable only by you."
    ),
)
def context_command(session: Session, words: tuple[str, ...], *, is_forced: bool) -> None:
    """Dispatch an `orca context` subcommand."""
    from orca.client.contexts import ContextStore
    from orca.errors import InvalidRequestError

    store = ContextStore(session.console.environ)
    match words:
        case () | ("ls" | "list",):
            _list(session, store.load())
        case ("show" | "inspect", *names) if len(names) < 2:
            _show(session, store.load(), names[0] if names else _in_use(session))
        case ("add" | "create", name, *addresses) if bool(addresses) != bool(session.node):
            _add(session, store, name, [session.node] if session.node else addresses, is_forced=is_forced)
        case ("use", name):
            _use(session, store, name)
        case ("rm" | "remove", *names) if names:
            _remove(session, store, names, is_forced=is_forced)
        case _:
            raise InvalidRequestError(f"invalid arguments {' '.join(words)!r}; usage: orca context {_USAGE}")


def _in_use(session: Session) -> str:
    from orca.client.contexts import select_context

    return select_context(session.console.environ, session.context or None, None)[0]


def _view(session: Session, saved: "Contexts", name: str, in_use: str) -> dict[str, Any]:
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


def _list(session: Session, saved: "Contexts") -> None:
    from orca.cli.text_layout import Column
    from orca.client.contexts import DEFAULT_CONTEXT
    from orca.errors import NotFoundError

    console = session.console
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
        rows = [[one["name"] + " *" * one["is_current"], _nodes_text(one), "saved" * one["has_token"]] for one in views]
        console.table((Column("NAME"), Column("NODE"), Column("TOKEN")), rows)


def _nodes_text(view: dict[str, Any]) -> str:
    first, *others = view["nodes"]
    return str(first["address"]) + (f" (+{len(others)})" if others else "")


def _show(session: Session, saved: "Contexts", name: str) -> None:
    from orca.cli.text_layout import clean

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


def _add(session: Session, store: "ContextStore", name: str, given: list[str], *, is_forced: bool) -> None:
    from orca.client import find_credentials, parse_address
    from orca.client.contexts import SavedContext, SavedNode, check_context_name
    from orca.errors import ConflictError

    check_context_name(name)
    addresses = list(dict.fromkeys(str(parse_address(one)) for one in given))
    nodes = tuple(SavedNode(address=one) for one in addresses) if len(addresses) > 1 else ()
    # Only flags count: a token in the environment may belong to another cluster.
    credentials = find_credentials({}, session.token, session.ca_file)
    if credentials.ca_file:
        credentials.tls()

    def add(saved: "Contexts") -> None:
        if name in saved.contexts and not is_forced:
            raise ConflictError(f"context {name} already exists", hint="use --force to replace it")
        ca_file = credentials.ca_file and store.keep_ca(credentials.ca_file)
        saved.contexts[name] = SavedContext(node=addresses[0], token=credentials.token, ca_file=ca_file, nodes=nodes)

    store.change(add)
    _report(session, {"added": name}, f"saved context {name}; select it with: orca context use {name}")


def _use(session: Session, store: "ContextStore", name: str) -> None:
    def use(saved: "Contexts") -> None:
        saved.find(name)
        saved.current = name

    store.change(use)
    _report(session, {"current": name}, f"current context is now {name}")
    for variable in ("ORCA_NODE", "ORCA_CONTEXT", "ORCA_DATA_DIR"):
        if session.console.environ.get(variable):
            session.console.note(f"warning: ${variable} is set and overrides the current context", "yellow")


def _remove(session: Session, store: "ContextStore", names: list[str], *, is_forced: bool) -> None:
    from orca.client.contexts import DEFAULT_CONTEXT
    from orca.errors import ConflictError, InvalidRequestError

    def remove(saved: "Contexts") -> None:
        for name in dict.fromkeys(names):
            if saved.find(name) is None:
                raise InvalidRequestError(f"the context {name} is built in and cannot be removed")
            if name == saved.current and not is_forced:
                raise ConflictError(f"context {name} is current", hint="switch to another one first, or use --force")
            del saved.contexts[name]
        if saved.current in names:
            saved.current = DEFAULT_CONTEXT

    store.change(remove)
    _report(session, {"removed": names}, f"removed {', '.join(names)}")


def _report(session: Session, result: dict[str, Any], text: str) -> None:
    if session.console.as_json:
        session.console.data(result)
    else:
        session.console.note(text)
