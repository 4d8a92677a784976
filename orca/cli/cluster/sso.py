"""`orca sso`: the cluster's OpenID Connect provider, and who may sign in through it."""

import re
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.arguments.time_option import Duration
from orca.cli.cluster.tokens_and_ca import API_ROLES
from orca.cli.command_group import CommandGroup, non_empty
from orca.cli.parser_and_dispatch import Session, argument, option, yes_option

if TYPE_CHECKING:
    from orca.model.access.sso import SsoReply

_PRINCIPAL: Final = argument("principal", metavar="group:NAME|email:ADDRESS", callback=non_empty)
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")
_DRY_RUN: Final = option("--dry-run", "is_dry_run", is_flag=True, help="Only show whose access would end.")
_RESETTABLE: Final = {
    "dashboard-url": "dashboard_urls",
    "scope": "scopes",
    "groups-claim": "groups_claim",
    "provider-ca": "ca_pem",
    "ttl": "session_ttl_s",
}
"""The options of `orca sso set` that have a default, and their fields in `SsoSettings`."""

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
    argument("issuer", required=False),
    option("--client-id", metavar="ID", help="The cluster's client ID at the provider."),
    option("--new-secret", is_flag=True, help="Replace the client secret."),
    option("--public-client", is_flag=True, help="The client has no secret."),
    option("--dashboard-url", "urls", multiple=True, metavar="URL", help="Other dashboard address (repeatable)."),
    option("--scope", "scopes", multiple=True, metavar="NAME", help="Also request this scope (repeatable)."),
    option("--groups-claim", metavar="NAME", help="Claim that lists the groups (at first: groups)."),
    option("--provider-ca", metavar="FILE", help="The provider's private CA, in PEM."),
    option("--ttl", "ttl_s", type=Duration(), help="Lifetime of a session (at first: 12h)."),
    option(
        "--reset",
        type=click.Choice(tuple(_RESETTABLE)),
        multiple=True,
        metavar="OPTION",
        help="Return an option, such as provider-ca, to its default (repeatable).",
    ),
    _DRY_RUN,
    yes_option(),
    examples=[
        "orca sso set https://id.example.com --client-id orca",
        "orca sso set --new-secret",
        "orca sso set --ttl 1h --reset scope",
    ],
)
async def _set(session: Session, is_dry_run: bool, is_confirmed: bool, **options: Any) -> None:
    """Set the provider, or change some settings and keep the others.

    With an issuer, --client-id or --new-secret, it prompts for the client secret, or reads it from a pipe. Another
    issuer or groups claim revokes every user.
    """
    import trio
    from msgspec.structs import asdict

    from orca.client.sso import SsoCalls
    from orca.errors import InvalidRequestError
    from orca.model.access.sso import SsoSettings, SsoSettingsRequest

    given = _given_settings(options)
    keeps_secret = not any(options[name] for name in ("issuer", "client_id", "new_secret", "public_client"))
    if keeps_secret and not given and not options["reset"]:
        raise InvalidRequestError("no setting to change was given", hint="see `orca sso set --help`")
    if options["new_secret"] and options["public_client"]:
        raise InvalidRequestError("--new-secret and --public-client exclude each other")

    secret = ""
    if not keeps_secret and not options["public_client"]:
        secret = await trio.to_thread.run_sync(_read_client_secret, abandon_on_cancel=True)

    async with session.client() as client:
        present = await client.about_sso.show(is_fresh=True)

    fields = {} if present.settings is None else asdict(present.settings)
    for name in options["reset"]:
        fields.pop(_RESETTABLE[name], None)
    fields.update(given)
    if "issuer" not in fields or "client_id" not in fields:
        raise InvalidRequestError("single sign-on is off", hint="turn it on with `orca sso set ISSUER --client-id ID`")

    request = SsoSettingsRequest(settings=SsoSettings(**fields), client_secret=secret, keeps_secret=keeps_secret)
    send = partial(SsoCalls.configure, request=request)
    await _change(session, send, "", is_dry_run=is_dry_run, is_confirmed=is_confirmed)


def _given_settings(options: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of `SsoSettings` that the command line sets."""
    fields = {
        "issuer": options["issuer"],
        "client_id": options["client_id"],
        "dashboard_urls": options["urls"] or None,
        "scopes": options["scopes"] or None,
        "groups_claim": options["groups_claim"],
        "ca_pem": None if options["provider_ca"] is None else _read_certificates(options["provider_ca"]),
        "session_ttl_s": None if options["ttl_s"] is None else int(options["ttl_s"]),
    }
    return {name: value for name, value in fields.items() if value is not None}


@sso_command.subcommand(
    "allow",
    _PRINCIPAL,
    option("--role", type=click.Choice(API_ROLES), required=True, help="The role to grant."),
    option("--project", "projects", multiple=True, metavar="NAME", help="Limit the role to a project (repeatable)."),
    _DRY_RUN,
    yes_option(),
    examples=["orca sso allow group:shop-team --role deployer --project shop"],
)
async def _allow(session: Session, principal: str, role: str, projects: tuple[str, ...], **flags: bool) -> None:
    """Grant a role to a group or a verified address.

    This replaces its earlier rule. Users whose rights change have to sign in again.
    """
    from orca.client.sso import SsoCalls
    from orca.model.access.roles_and_ca_states import ApiRole
    from orca.model.access.sso import SsoRule
    from orca.model.ids import ProjectName

    rule = SsoRule(principal=principal, role=ApiRole(role), projects=tuple(map(ProjectName, projects)))
    text = f"{principal} may sign in as {role} of {', '.join(projects) or 'all projects'}"
    await _change(session, partial(SsoCalls.allow, rule=rule), text, question="", **flags)

    if principal.startswith("group:"):
        session.console.warning(
            "on providers such as Gitea, Forgejo and GitLab, any user can create a group of any name; "
            "make sure that this one is yours"
        )


@sso_command.subcommand("rm", _PRINCIPAL, _DRY_RUN, yes_option(), examples=["orca sso rm group:shop-team"])
async def _rm(session: Session, principal: str, **flags: bool) -> None:
    """Remove a rule, and end the sessions that relied on it."""
    from orca.client.sso import SsoCalls

    send = partial(SsoCalls.remove_rule, principal=principal)
    await _change(session, send, f"removed the rule for {principal}", f"Remove the rule for {principal}?", **flags)


@sso_command.subcommand(
    "revoke",
    argument("user", callback=non_empty),
    option("--all", "ends_all", is_flag=True, help="Also end their API tokens, join tokens, and all that those made."),
    _DRY_RUN,
    yes_option(),
    examples=["orca sso revoke dev@example.com --all"],
)
async def _revoke(session: Session, user: str, ends_all: bool, **flags: bool) -> None:
    """End a user's sessions and disable their webhooks.

    Lists whatever else still gives them access. Name the user by an address, or by the ID that `orca sso` shows.
    """
    from orca.cli.output.sso import warn_of_unidentified_users
    from orca.client.sso import SsoCalls

    send = partial(SsoCalls.revoke, user=user, ends_all=ends_all)
    text = f"revoked {user}, who can sign in again while the provider and a rule allow it"
    reply = await _change(session, send, text, f"Revoke {user}?", **flags)
    warn_of_unidentified_users(reply, session.console)


@sso_command.subcommand("off", _DRY_RUN, yes_option(), examples=["orca sso off"])
async def _off(session: Session, **flags: bool) -> None:
    """Forget the provider and revoke every user. The rules stay."""
    from orca.client.sso import SsoCalls

    question = "Turn single sign-on off, and revoke every user?"
    await _change(session, SsoCalls.turn_off, "single sign-on is off", question, **flags)


async def _change(
    session: Session,
    send: Callable[..., Awaitable[SsoReply]],
    text: str,
    question: str = "",
    *,
    is_dry_run: bool,
    is_confirmed: bool,
) -> SsoReply:
    """Make a change with `send`, a method of `SsoCalls`. Print `text` or else the new settings, and whose access ends.

    In a terminal, `question` is asked first. Without one, only a change that ends someone's access needs consent.
    """
    from orca.cli.confirmation import can_ask, confirm_in_thread
    from orca.cli.output.sso import show_effects, show_sso
    from orca.cli.output.text_layout import clean

    console = session.console
    own_token = session.credentials().token
    async with session.client() as client:
        calls = client.about_sso
        if is_dry_run:
            plan = await send(calls, is_dry_run=True)
            show_effects(plan, console, own_token, is_done=False)
            console.result(plan, "nothing was changed" if plan.ended else "no access would end; nothing was changed")
            return plan

        if can_ask(console) and not is_confirmed:
            plan = await send(calls, is_dry_run=True)
            show_effects(plan, console, own_token, is_done=False)
            if question or plan.ended:
                await confirm_in_thread(console, question or "Go on?")

        reply = await send(calls)

    if text:
        console.result(reply, clean(text))
    else:
        show_sso(reply, console)
    show_effects(reply, console, own_token, is_done=True)
    return reply


def _read_client_secret() -> str:
    from getpass import getpass

    from orca.errors import InvalidRequestError
    from orca.text import read_standard_input

    given = getpass("Client secret (hidden): ") if sys.stdin.isatty() else read_standard_input()
    secret = given.strip()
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
