"""Cluster trust commands: `orca token`, `orca leave` and `orca ca`."""

from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.arguments.name_completion import complete_token
from orca.cli.arguments.time_option import Duration
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand, yes_option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.access.join_tokens_and_cas import AuthoritiesReply, TokenReply, TokensReply

API_ROLES: Final = ("admin", "deployer", "viewer")
_JOIN_ONLY: Final = ("uses", "note")
_API_ONLY: Final = ("projects",)
_JOIN_ROLES: Final = ("member", "worker")

token_command = CommandGroup(
    "token",
    more=(
        "Anyone with a join token can join, so pass it in $ORCA_JOIN_TOKEN or a file rather than on the command line, "
        "which other users can see. Pass an API token in $ORCA_TOKEN or in the file named by $ORCA_TOKEN_FILE."
    ),
)


@token_command.subcommand(
    "create",
    option(
        "--uses", type=click.IntRange(1), metavar="N", help="Number of nodes that may join with the token (default: 1)."
    ),
    option(
        "--ttl",
        "ttl_s",
        type=Duration(is_request_error=True),
        help="Lifetime, such as 30m or 2d (default: 1h; API tokens never expire).",
    ),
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
    examples=["orca token create --uses 2 --ttl 30m", "orca token create --api ci --role deployer --project shop"],
)
async def _create(session: Session, **options: Any) -> None:
    """Create a join token or an API token. It is shown only once."""
    from orca.errors import InvalidRequestError

    foreign, kind = (_API_ONLY, "join") if options["api"] is None else (_JOIN_ONLY, "API")
    for name in foreign:
        if options[name] not in (None, ()):
            raise InvalidRequestError(f"--{_option_of(name)} does not apply to {kind} tokens")
    role = options["role"]
    if role is not None and (role in _JOIN_ROLES) != (options["api"] is None):
        allowed = ", ".join(_JOIN_ROLES if options["api"] is None else API_ROLES)
        raise InvalidRequestError(f"invalid role {role} for this kind of token: must be one of {allowed}")
    if options["api"] is not None:
        await create_api_token(session, options["api"], role or "viewer", options["projects"], options["ttl_s"])
        return
    async with session.client() as client:
        _show(await client.create_token(_request(options)), session.console, _created)


@token_command.subcommand("ls", examples=["orca token ls"])
async def _ls(session: Session) -> None:
    """List join tokens and API tokens, without their values."""
    async with session.client() as client:
        joining = await client.tokens()
        calling = await client.api_tokens()
    if session.console.as_json:
        shown = {"observation": joining.observation, "tokens": joining.tokens, "api_tokens": calling.tokens}
        session.console.data(shown)
        return
    _tokens(joining, session.console)
    if calling.tokens:
        from orca.cli.output import token_audit_tables

        session.console.line()
        token_audit_tables.api_tokens(calling, session.console)


@token_command.subcommand(
    "revoke",
    argument("text", metavar="ID", shell_complete=complete_token),
    confirm="Revoke this token?",
    examples=["orca token revoke ci"],
)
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
        if not console.as_json:
            console.line(f"disabled webhook {one.id}, which deployed {one.branch} of {one.repository} to {one.project}")


def _option_of(name: str) -> str:
    return "project" if name == "projects" else name


def _request(options: dict[str, Any]) -> Any:
    from orca.model.access.join_tokens_and_cas import CreateTokenRequest
    from orca.model.access.roles_and_ca_states import NodeRole

    fields: dict[str, Any] = {name: options[name] for name in ("uses", "note", "ttl_s") if options[name] is not None}
    if options["role"] is not None:
        fields["role"] = NodeRole(options["role"])
    return CreateTokenRequest(**fields)


def _show(reply: Any, console: Console, draw: Any) -> None:
    if console.as_json:
        console.data(reply)
    else:
        draw(reply, console)


def _created(reply: TokenReply, console: Console) -> None:
    console.line(reply.token)
    if console.is_quiet:
        return
    uses = "one node" if reply.uses == 1 else f"{reply.uses} nodes"
    console.line(
        f"valid for {uses} ({reply.role.value}) until {_time(reply.expires_at_ms)}; on the new host, run:", "dim"
    )
    console.line(f"  export ORCA_JOIN_TOKEN={reply.token}", "dim")
    console.line(f"  orca join {reply.peer}", "dim")


def _tokens(reply: TokensReply, console: Console) -> None:
    from orca.cli.output.text_layout import Cell, Column, clean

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
    yes_option(),
    examples=["orca leave"],
    more=(
        "Projects that fail over switch to a standby first, and if the node is a Raft voter, another node replaces it. "
        "Its data directory can rejoin with a new token."
    ),
)
async def leave_command(session: Session, is_forced: bool, is_confirmed: bool) -> None:
    """Leave the cluster."""
    from orca.cli.cluster.nodes_and_gossip import list_volumes_at_stake, warn_of_stopped_writes
    from orca.cli.confirmation import confirm_in_thread
    from orca.cli.output.progress import ProgressView
    from orca.commands.switch_project import switch_away

    async with session.client(is_about_node=True) as client:
        node = (await client.node()).facts
        await list_volumes_at_stake(client, node.id, session.console)
        await warn_of_stopped_writes(client, node.id, session.console)
        if not is_confirmed:
            await confirm_in_thread(session.console, f"Take node {node.name} out of the cluster?")
        await switch_away(client, node.id, ProgressView(session.console), is_forced=is_forced)
        reply = await client.leave(force=is_forced)
    if session.console.as_json:
        session.console.data(reply)
    else:
        session.console.line("the node has left the cluster and is stopping", "green")


_PEM: Final = option(
    "--pem", is_flag=True, help="Print the cluster CA's certificates, with which clients verify the API."
)

ca_command = CommandGroup(
    "ca",
    default="show",
    more="Ingress certificates are signed by a separate CA that grants no cluster access.",
)


@ca_command.subcommand(
    "show",
    option(
        "--ingress", "of_ingress", is_flag=True, help="Print the ingress CA's certificate (PEM), for curl --cacert."
    ),
    _PEM,
    examples=["orca ca show", "orca ca show --ingress > ingress.pem"],
)
async def _show_ca(session: Session, of_ingress: bool, pem: bool) -> None:
    """List the cluster's CAs, or print a certificate."""
    async with session.client() as client:
        _print_ca(session, await client.authorities(), of_ingress=of_ingress, pem=pem)


@ca_command.subcommand(
    "rotate",
    option("--ingress", "of_ingress", is_flag=True, help="Replace the ingress CA and print its certificate (PEM)."),
    _PEM,
    examples=["orca ca rotate"],
)
async def _rotate_ca(session: Session, of_ingress: bool, pem: bool) -> None:
    """Replace a CA.

    Every node gets a new certificate within seconds; once all have one, the old CA is no longer trusted. Rotation waits
    for nodes that are down until they return or are removed. The ingress CA is replaced immediately, so clients need
    the new certificate.
    """
    async with session.client() as client:
        _print_ca(session, await client.rotate_authority(of_ingress=of_ingress), of_ingress=of_ingress, pem=pem)


def _print_ca(session: Session, reply: AuthoritiesReply, *, of_ingress: bool, pem: bool) -> None:
    from orca.errors import NotAvailableError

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


def _authorities(reply: AuthoritiesReply, console: Console) -> None:
    from orca.cli.output.text_layout import Column, clean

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


async def create_api_token(
    session: Session, name: str, role: str, projects: tuple[str, ...], ttl_s: float | None
) -> None:
    """Create an API token and print it. It cannot be retrieved later."""
    from orca.commands import api_token_create_and_find
    from orca.model.access.roles_and_ca_states import ApiRole
    from orca.model.ids import ProjectName

    console = session.console
    async with session.client() as client:
        made = await api_token_create_and_find.create_api_token(
            client,
            name,
            ApiRole(role),
            projects=tuple(ProjectName(project) for project in projects),
            ttl_s=None if ttl_s is None else max(1, round(ttl_s)),
        )
    if console.as_json:
        console.data(made)
        return
    console.note(f"created API token {made.view.name} ({role}); save it now, it will not be shown again:", "dim")
    console.line(made.token)
