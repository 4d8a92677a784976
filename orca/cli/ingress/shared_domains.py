"""`orca domain`: give the dashboard a domain, or share one between projects."""

from typing import TYPE_CHECKING, Final

from orca.cli.arguments.name_completion import complete_project
from orca.cli.command_group import CommandGroup, non_empty
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.ingress.domains import DashboardDomainReply, SharedDomainsReply

_DOMAIN: Final = argument("domain", callback=non_empty)

domain_command = CommandGroup(
    "domain",
    default="ls",
    more=(
        "A project-limited token cannot route a domain that another project serves, unless the domain is shared with "
        "its project. DOMAIN may be '*.example.com', or '*' for routes without a domain."
    ),
)


@domain_command.subcommand("ls", examples=["orca domain ls"])
async def _ls(session: Session) -> None:
    """List the shared domains and their projects."""
    async with session.client() as client:
        _show(await client.about_domains.list(), session.console)


@domain_command.subcommand(
    "share",
    _DOMAIN,
    argument("projects", nargs=-1, required=True, metavar="PROJECT...", shell_complete=complete_project),
    examples=["orca domain share example.com shop blog"],
)
async def _share(session: Session, domain: str, projects: tuple[str, ...]) -> None:
    """Let projects route a domain.

    Each of them can then take any of the domain's requests.
    """
    from orca.model.ids import ProjectName

    async with session.client() as client:
        _show(await client.about_domains.share(domain, [ProjectName(name) for name in projects]), session.console)


@domain_command.subcommand(
    "unshare",
    _DOMAIN,
    argument("projects", nargs=-1, metavar="[PROJECT...]", shell_complete=complete_project),
    examples=["orca domain unshare example.com blog"],
)
async def _unshare(session: Session, domain: str, projects: tuple[str, ...]) -> None:
    """Stop sharing a domain with some projects, or with all.

    The routes that exist are kept.
    """
    from orca.model.ids import ProjectName

    async with session.client() as client:
        reply = await client.about_domains.unshare(domain, [ProjectName(name) for name in projects])
    session.console.note("existing routes stay; `orca doctor` lists those that overlap")
    _show(reply, session.console)


@domain_command.subcommand(
    "dashboard",
    argument("domain", required=False),
    option("--off", is_flag=True, help="Stop serving the dashboard at its domain."),
    examples=["orca domain dashboard orca.example.com"],
)
async def _dashboard(session: Session, domain: str | None, off: bool) -> None:
    """Serve the dashboard and the API at a domain, or show it.

    Every node's ingress serves it over HTTPS. Everybody needs a token or a sign-in there, and no project can route it.
    """
    from orca.errors import InvalidRequestError

    if off and domain is not None:
        raise InvalidRequestError("give either a domain or --off")

    async with session.client() as client:
        reply = await client.about_domains.dashboard()
        former = reply.domain
        if off:
            reply = await client.about_domains.remove_dashboard()
        elif domain is not None:
            reply = await client.about_domains.set_dashboard(domain)

    _show_dashboard(reply, session.console)
    if former is not None and former != reply.domain:
        session.console.warning(f"{former} is no longer served; update contexts and the provider's redirect URI")


def _show_dashboard(reply: DashboardDomainReply, console: Console) -> None:
    from orca.model.spec.ingress import why_not_public

    if reply.domain is None:
        console.result(reply, "the dashboard has no domain; give it one with `orca domain dashboard DOMAIN`")
        return
    console.result(reply, f"https://{reply.domain}")

    if reply.is_in_managed_zone:
        console.note("DNS: it is in a managed zone; `orca address` shows its records")
    else:
        console.note("DNS: point it at your nodes or their floating IP, or add its zone with `orca address zone add`")

    if reply.uses_public_ca:
        console.note("Certificate: from the public CA; `orca certs` shows whether it has arrived")
    else:
        remedy = why_not_public(reply.domain) or "for one that browsers trust, run `orca certs use EMAIL --agree`"
        console.note(f"Certificate: from the CA of `orca ca show --ingress`; {remedy}")


def _show(reply: SharedDomainsReply, console: Console) -> None:
    from orca.cli.output.text_layout import Column, clean

    if console.as_json:
        console.data(reply)
    elif reply.domains:
        rows = [[clean(one.domain), clean(", ".join(one.projects))] for one in reply.domains]
        console.table((Column("DOMAIN", shrinks_to=16), Column("SHARED WITH", shrinks_to=16)), rows)
    else:
        console.line("no domain is shared", "dim")
