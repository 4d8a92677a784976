"""Cluster trust commands: `orca token`, `orca leave` and `orca ca`."""

from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.api_tokens import API_ROLES, create_api_token
from orca.cli.name_completion import complete_token
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.token_and_ca_view import AuthoritiesReply, TokenReply, TokensReply

_TOKENS: Final = "create [options] | ls | revoke ID"
_JOIN_ONLY: Final = ("uses", "note")
_API_ONLY: Final = ("projects",)
_CREATE_ONLY: Final = ("ttl", "role", *_JOIN_ONLY, *_API_ONLY, "api")
_JOIN_ROLES: Final = ("member", "worker")


@subcommand(
    "token",
    argument("words", nargs=-1, required=True, metavar=_TOKENS, shell_complete=complete_token),
    option(
        "--uses", type=click.IntRange(1), metavar="N", help="Number of nodes that may join with the token (default: 1)."
    ),
    option("--ttl", metavar="DURATION", help="Lifetime, such as 30m or 2d (default: 1h; API tokens never expire)."),
    option(
        "--role",
        type=click.Choice([*_JOIN_ROLES, *API_ROLES]),
        help=(
            "Join tokens: member (default) or worker, which never votes. API tokens: admin, deployer or viewer "
            "(default)."
        ),
    ),
    option("--note", metavar="TEXT", help="Note, shown by ls."),
    option("--api", metavar="NAME", help="Create an API token called NAME instead of a join token."),
    option(
        "--project",
        "projects",
        multiple=True,
        metavar="NAME",
        help="With --api: limit the token to a project (repeatable).",
    ),
    more=(
        "A token is shown only once. Anyone with a join token can join, so pass it in $ORCA_JOIN_TOKEN or a file "
        "rather than on the command line, which other users can see. Pass an API token in $ORCA_TOKEN or in the "
        "file named by $ORCA_TOKEN_FILE."
    ),
)
async def token_command(session: Session, words: tuple[str, ...], **options: Any) -> None:
    """Dispatch an `orca token` subcommand."""
    from orca.errors import InvalidRequestError

    given = [name for name in _CREATE_ONLY if options[name] not in (None, ())]
    if given and words != ("create",):
        raise InvalidRequestError(f"--{_option_of(given[0])} only applies to orca token create")
    match words:
        case ("create",):
            await _create(session, given, options)
        case ("ls",):
            await _list(session)
        case ("revoke", token):
            await _revoke(session, token)
        case _:
            raise InvalidRequestError(f"invalid arguments {' '.join(words)!r}; usage: orca token {_TOKENS}")


async def _create(session: Session, given: list[str], options: dict[str, Any]) -> None:
    from orca.errors import InvalidRequestError

    foreign, kind = (_API_ONLY, "join") if options["api"] is None else (_JOIN_ONLY, "API")
    for name in given:
        if name in foreign:
            raise InvalidRequestError(f"--{_option_of(name)} does not apply to {kind} tokens")
    role = options["role"]
    if role is not None and (role in _JOIN_ROLES) != (options["api"] is None):
        allowed = ", ".join(_JOIN_ROLES if options["api"] is None else API_ROLES)
        raise InvalidRequestError(f"invalid role {role} for this kind of token: must be one of {allowed}")
    if options["api"] is not None:
        await create_api_token(session, options["api"], role or "viewer", options["projects"], _ttl_s(options))
        return
    async with session.client() as client:
        _show(await client.create_token(_request(options)), session.console, _created)


async def _list(session: Session) -> None:
    async with session.client() as client:
        joining = await client.tokens()
        calling = await client.api_tokens()
    if session.console.as_json:
        shown = {"observation": joining.observation, "tokens": joining.tokens, "api_tokens": calling.tokens}
        session.console.data(shown)
        return
    _tokens(joining, session.console)
    if calling.tokens:
        from orca.cli import token_audit_tables

        session.console.line()
        token_audit_tables.api_tokens(calling, session.console)


async def _revoke(session: Session, text: str) -> None:
    """Revoke a join token by ID, or an API token by name, ID or value."""
    from orca.commands.api_token_create_and_find import find_api_token
    from orca.errors import NotFoundError
    from orca.model.ids import TokenId

    console = session.console
    webhooks = []
    async with session.client() as client:
        try:
            found = find_api_token(text, (await client.api_tokens()).tokens)
        except NotFoundError:
            await client.revoke_token(TokenId(text))
            said = f"revoked join token {text}"
        else:
            await client.revoke_api_token(found.id)
            said = f"revoked API token {found.name}; its open streams close within seconds"
            listed = (await client.about_webhooks.list()).webhooks
            webhooks = [one for one in listed if one.created_by == f"token:{found.name}"]
    if console.as_json:
        console.data({"revoked": text, "webhooks": webhooks})
    else:
        console.line(said, "green")
    for one in webhooks:
        if not one.is_disabled:
            console.problem(
                f"warning: its webhook {one.id} stays active, because some nodes run an older release; "
                f"remove it with `orca webhook rm {one.id}`",
                "yellow",
            )
        elif not console.as_json:
            console.line(f"disabled webhook {one.id}, which deployed {one.branch} of {one.repository} to {one.project}")


def _option_of(name: str) -> str:
    return "project" if name == "projects" else name


def _ttl_s(options: dict[str, Any]) -> float | None:
    from orca.errors import InvalidRequestError
    from orca.model.units import parse_duration_s

    if options["ttl"] is None:
        return None
    try:
        return parse_duration_s(options["ttl"])
    except ValueError as error:
        raise InvalidRequestError(f"--ttl {options['ttl']!r}: {error}") from error


def _request(options: dict[str, Any]) -> Any:
    from orca.model.roles_and_ca_states import NodeRole
    from orca.model.token_and_ca_view import CreateTokenRequest

    fields: dict[str, Any] = {name: options[name] for name in ("uses", "note") if options[name] is not None}
    ttl_s = _ttl_s(options)
    if ttl_s is not None:
        fields["ttl_s"] = ttl_s
    if options["role"] is not None:
        fields["role"] = NodeRole(options["role"])
    return CreateTokenRequest(**fields)


def _show(reply: Any, console: "Console", draw: Any) -> None:
    if console.as_json:
        console.data(reply)
    else:
        draw(reply, console)


def _created(reply: "TokenReply", console: "Console") -> None:
    console.line(reply.token)
    if console.is_quiet:
        return
    uses = "one node" if reply.uses == 1 else f"{reply.uses} nodes"
    console.line(
        f"valid for {uses} ({reply.role.value}) until {_time(reply.expires_at_ms)}; on the new host, run:", "dim"
    )
    console.line(f"  export ORCA_JOIN_TOKEN={reply.token}", "dim")
    console.line(f"  orca join {reply.peer}", "dim")


def _tokens(reply: "TokensReply", console: "Console") -> None:
    from orca.cli.text_layout import Cell, Column, clean

    columns = (
        Column("ID"),
        Column("ROLE"),
        Column("USES LEFT", is_number=True),
        Column("EXPIRES"),
        Column("NODES", shrinks_to=8),
        Column("BY", shrinks_to=6),
        Column("NOTE", shrinks_to=6),
    )
    rows: list[list[Cell | str]] = [
        [
            str(one.id),
            one.role.value,
            str(one.uses_left),
            Cell("expired", "dim") if one.is_expired else _time(one.expires_at_ms),
            clean(", ".join(one.nodes)) or "-",
            clean(one.created_by) or "-",
            clean(one.note) or "-",
        ]
        for one in reply.tokens
    ]
    console.table(columns, rows)
    if not rows:
        console.line("no join tokens; create one with `orca token create`", "dim")


@subcommand(
    "leave",
    option("--force", "is_forced", is_flag=True, help="Leave even if replicas are assigned to the node."),
    more="If the node is a Raft voter, another node replaces it first. Its data directory can rejoin with a new token.",
)
async def leave_command(session: Session, is_forced: bool) -> None:
    """Leave the cluster."""
    from orca.cli.nodes_and_gossip import list_volumes_at_stake

    async with session.client(is_about_node=True) as client:
        await list_volumes_at_stake(client, (await client.node()).facts.id, session.console)
        reply = await client.leave(force=is_forced)
    if session.console.as_json:
        session.console.data(reply)
    else:
        session.console.line("the node has left the cluster and is stopping", "green")


@subcommand(
    "ca",
    argument("action", required=False, type=click.Choice(["show", "rotate"]), metavar="[show | rotate]"),
    option("--ingress", "of_ingress", is_flag=True, help="Use the ingress CA and print its certificate (PEM)."),
    option("--pem", is_flag=True, help="Print the cluster CA's certificates, with which clients verify the API."),
    more=(
        "`rotate` adds a new CA. Every node gets a new certificate within seconds; once all have one, the old CA is "
        "no longer trusted. Rotation waits for nodes that are down until they return or are removed.\n\nIngress "
        "certificates are signed by a separate CA that grants no cluster access. Export it with `orca ca show "
        "--ingress > ingress.pem` and use it with `curl --cacert ingress.pem`. `rotate --ingress` replaces it "
        "immediately, so clients need the new certificate."
    ),
)
async def ca_command(session: Session, action: str | None, of_ingress: bool, pem: bool) -> None:
    """Show or rotate a CA."""
    from orca.errors import NotAvailableError

    is_rotated = action == "rotate"
    async with session.client() as client:
        reply = await (client.rotate_authority(of_ingress=of_ingress) if is_rotated else client.authorities())
    if pem and not of_ingress and not session.console.as_json:
        if not reply.authorities:
            raise NotAvailableError("this node does not have the cluster CA yet; try again in a few seconds")
        session.console.line("\n".join(one.certificate.rstrip("\n") for one in reply.authorities))
        return
    if not of_ingress:
        _show(reply, session.console, _authorities)
        return
    if not reply.ingress:
        raise NotAvailableError("this cluster has no ingress CA yet; the leader creates one within seconds")
    if session.console.as_json:
        session.console.data({"observation": reply.observation, "ingress": reply.ingress})
    else:
        session.console.line(reply.ingress.rstrip("\n"))


def _authorities(reply: "AuthoritiesReply", console: "Console") -> None:
    from orca.cli.text_layout import Column, clean

    columns = (
        Column("FINGERPRINT", shrinks_to=16),
        Column("IN TOKENS"),
        Column("STATE"),
        Column("NODES", is_number=True),
    )
    console.table(
        columns,
        [[one.fingerprint, one.token_fingerprint, one.state.value, str(one.nodes)] for one in reply.authorities],
    )
    if reply.is_changing:
        waiting = ", ".join(clean(name) for name in reply.waiting) or "no nodes"
        console.line(f"CA rotation is in progress; waiting for {waiting}", "yellow")


def _time(at_ms: int) -> str:
    from datetime import datetime

    return datetime.fromtimestamp(at_ms / 1000).astimezone().strftime("%Y-%m-%d %H:%M:%S")
