"""`orca sso`: the cluster's OpenID Connect provider, and who may sign in through it."""

import re
import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.arguments.time_option import Duration
from orca.cli.cluster.tokens_and_ca import API_ROLES
from orca.cli.command_group import CommandGroup, non_empty
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.client.sso import SsoCalls
    from orca.model.sso import SsoReply

_PRINCIPAL: Final = argument("principal", metavar="group:NAME|email:ADDRESS", callback=non_empty)
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")

sso_command = CommandGroup(
    "sso", default="show", more="Nobody has access until a rule allows it. Users sign in with `orca login`."
)


@sso_command.subcommand("show", examples=["orca sso show"])
async def _show(session: Session) -> None:
    """Show the provider, the rules and the users."""
    from orca.cli.output.sso import show_sso

    async with session.client() as client:
        show_sso(await client.about_sso.show(), session.console)


@sso_command.subcommand(
    "set",
    argument("issuer"),
    option("--client-id", required=True, metavar="ID", help="The cluster's client ID at the provider."),
    option("--public-client", is_flag=True, help="The client has no secret."),
    option("--dashboard-url", "urls", multiple=True, metavar="URL", help="Address of the dashboard (repeatable)."),
    option("--scope", "scopes", multiple=True, metavar="NAME", help="Also request this scope (repeatable)."),
    option("--groups-claim", default="groups", metavar="NAME", help="Claim that lists the groups (default: groups)."),
    option("--provider-ca", metavar="FILE", help="The provider's private CA, in PEM."),
    option("--ttl", "ttl_s", type=Duration(), default="12h", help="Lifetime of a session (default: 12h)."),
    examples=["orca sso set https://id.example.com --client-id orca"],
)
async def _set(session: Session, **options: Any) -> None:
    """Set the provider, replacing all earlier settings.

    Prompts for the client secret, or reads it from a pipe. The rules stay. Another issuer or groups claim revokes
    every user.
    """
    import trio

    from orca.model.sso import SsoSettings, SsoSettingsRequest

    settings = SsoSettings(
        issuer=options["issuer"],
        client_id=options["client_id"],
        dashboard_urls=options["urls"],
        scopes=options["scopes"],
        groups_claim=options["groups_claim"],
        ca_pem="" if options["provider_ca"] is None else _read_certificates(options["provider_ca"]),
        session_ttl_s=int(options["ttl_s"]),
    )
    secret = ""
    if not options["public_client"]:
        secret = await trio.to_thread.run_sync(_read_client_secret, abandon_on_cancel=True)

    request = SsoSettingsRequest(settings=settings, client_secret=secret)
    await _change(session, lambda calls: calls.configure(request), "")


@sso_command.subcommand(
    "allow",
    _PRINCIPAL,
    option("--role", type=click.Choice(API_ROLES), required=True, help="The role to grant."),
    option("--project", "projects", multiple=True, metavar="NAME", help="Limit the role to a project (repeatable)."),
    examples=["orca sso allow group:shop-team --role deployer --project shop"],
)
async def _allow(session: Session, principal: str, role: str, projects: tuple[str, ...]) -> None:
    """Grant a role to a group or a verified address.

    This replaces its earlier rule. Users whose rights change have to sign in again.
    """
    from orca.model.ids import ProjectName
    from orca.model.roles_and_ca_states import ApiRole
    from orca.model.sso import SsoRule

    rule = SsoRule(principal=principal, role=ApiRole(role), projects=tuple(map(ProjectName, projects)))
    text = f"{principal} may sign in as {role} of {', '.join(projects) or 'all projects'}"
    await _change(session, lambda calls: calls.allow(rule), text)


@sso_command.subcommand(
    "rm", _PRINCIPAL, confirm="Remove the rule for {principal}?", examples=["orca sso rm group:shop-team"]
)
async def _rm(session: Session, principal: str) -> None:
    """Remove a rule, and end the sessions that relied on it."""
    await _change(session, lambda calls: calls.remove_rule(principal), f"removed the rule for {principal}")


@sso_command.subcommand(
    "revoke",
    argument("user", callback=non_empty),
    confirm="End the sessions of {user}, and disable their webhooks?",
    examples=["orca sso revoke dev@example.com"],
)
async def _revoke(session: Session, user: str) -> None:
    """End a user's sessions and disable their webhooks."""
    text = f"revoked {user}, who can sign in again while the provider and a rule allow it"
    await _change(session, lambda calls: calls.revoke(user), text)


@sso_command.subcommand(
    "off", confirm="End all users' sessions, and disable their webhooks?", examples=["orca sso off"]
)
async def _off(session: Session) -> None:
    """Forget the provider and revoke every user. The rules stay."""
    await _change(session, lambda calls: calls.turn_off(), "single sign-on is off")


async def _change(session: Session, send: "Callable[[SsoCalls], Awaitable[SsoReply]]", text: str) -> None:
    """Make a change, print `text` or else the new settings, and say what became of its users' other credentials."""
    from orca.cli.output.sso import show_sso
    from orca.cli.output.text_layout import clean
    from orca.errors import UnauthorizedError

    console = session.console
    async with session.client() as client:
        webhooks = (await client.about_webhooks.list()).webhooks
        were_active = {hook.id for hook in webhooks if not hook.is_disabled}

        reply = await send(client.about_sso)
        if text:
            console.result(reply, clean(text))
        else:
            show_sso(reply, console)

        try:
            webhooks = (await client.about_webhooks.list()).webhooks
            tokens = (await client.api_tokens()).tokens
        except UnauthorizedError:
            console.warning("this change has ended your own session")
            return

    for hook in webhooks:
        if hook.is_disabled and hook.id in were_active:
            console.warning(clean(f"disabled webhook {hook.id} of {hook.created_by}, which deployed {hook.project}"))

    users = {f"sso:{user.name}" for user in reply.users}
    for token in tokens:
        is_orphan = token.created_by.startswith("sso:") and token.created_by not in users
        if is_orphan and not token.user and not token.is_expired:
            console.warning(clean(f"the API token {token.name}, which {token.created_by} created, is still valid"))


def _read_client_secret() -> str:
    from getpass import getpass

    from orca.errors import InvalidRequestError

    if sys.stdin.isatty():
        secret = getpass("Client secret (hidden): ").strip()
    else:
        secret = sys.stdin.buffer.read().decode("utf-8-sig", errors="replace").strip()

    if not (secret and secret.isascii() and secret.isprintable()):
        raise InvalidRequestError(
            "the client secret must be one line of ASCII text",
            hint="pass it on standard input, or use --public-client if the client has none",
        )
    return secret


def _read_certificates(path: str) -> str:
    """Return only the certificates in a PEM file, so that a private key beside them is never sent or stored."""
    from pathlib import Path

    from orca.errors import InvalidRequestError

    try:
        certificates = _CERTIFICATE.findall(Path(path).read_bytes())
    except OSError as error:
        raise InvalidRequestError(f"cannot read --provider-ca {path}: {error.strerror}") from error
    if not certificates:
        raise InvalidRequestError(f"{path} has no certificate: it must be PEM, saved as ASCII or UTF-8")

    lines = b"\n".join(certificates).decode().splitlines()
    return "".join(f"{line.strip()}\n" for line in lines if line.strip())
