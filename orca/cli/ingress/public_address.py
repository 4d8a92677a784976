"""`orca address`: DNS records and floating IPs that follow the live nodes."""

import sys
from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.arguments.time_option import DurationOrNumber
from orca.cli.command_group import CommandGroup, non_empty
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.ingress.public_address import PublicAddressReply, ZoneRequest

_PROVIDERS: Final = "cloudflare, hetzner, rfc2136 or route53"
_ZONE: Final = argument("zone", callback=non_empty)
_IP: Final = argument("ip", callback=non_empty)

address_command = CommandGroup("address", default="ls")


@address_command.subcommand("ls", examples=["orca address ls"])
async def _ls(session: Session) -> None:
    """List the managed zones, domains and floating IPs, and the nodes."""
    async with session.client() as client:
        _show(await client.about_address.get(), session.console)


_zones = address_command.subgroup("zone", "Manage the DNS zones whose records follow the live nodes.", default="ls")
_floating = address_command.subgroup("floating", "Manage IP addresses that move to a live node.", default="ls")


@_zones.subcommand("ls", examples=["orca address zone ls"])
@_floating.subcommand("ls", examples=["orca address floating ls"])
async def _ls_all(session: Session) -> None:
    """List everything, as `orca address ls` does."""
    await _ls(session)


@_zones.subcommand(
    "add",
    _ZONE,
    option("--provider", metavar="NAME", help=f"One of {_PROVIDERS}."),
    option("--server", metavar="ADDRESS", help="The primary name server (rfc2136), or another API URL."),
    option("--key-id", metavar="ID", help="The TSIG key as [ALGORITHM:]NAME, or the AWS access key ID."),
    option("--ttl", type=DurationOrNumber(click.INT), help="TTL (default: 10s, or the provider's minimum)."),
    option("--allow-private", is_flag=True, help="Also publish nodes that have only a private address."),
    examples=["orca address zone add example.com --provider cloudflare"],
)
async def _add_zone(session: Session, zone: str, **options: Any) -> None:
    """Keep the records of a zone's routed domains on the working nodes.

    Prompts for the API token or secret key, or reads it from a pipe. Orca manages A and AAAA records, and changes
    existing ones only after `orca address adopt`.
    """
    from orca.commands.public_address import wait_for_zone

    async with session.client() as client:
        await client.about_address.put_zone(zone, await _zone_request(options))
        _show(await wait_for_zone(client.about_address, zone), session.console)


@_zones.subcommand(
    "rm",
    _ZONE,
    confirm="Stop managing {zone}, and delete its credentials?",
    examples=["orca address zone rm example.com"],
)
async def _remove_zone(session: Session, zone: str) -> None:
    """Stop managing a zone. Its records stay as they are."""
    async with session.client() as client:
        reply = await client.about_address.remove_zone(zone)
    session.console.note("its records stay, and no longer follow the nodes")
    _show(reply, session.console)


@address_command.subcommand(
    "adopt", argument("domain", callback=non_empty), examples=["orca address adopt www.example.com"]
)
async def _adopt(session: Session, domain: str) -> None:
    """Let Orca replace the existing records of a domain."""
    from orca.commands.public_address import wait_for_adoption

    async with session.client() as client:
        await client.about_address.adopt(domain)
        _show(await wait_for_adoption(client.about_address, domain), session.console)


@_floating.subcommand(
    "add",
    _IP,
    option("--interface", default="", metavar="NAME", help="The interface (default: the one on its network)."),
    examples=["orca address floating add 192.168.1.50"],
)
async def _add_floating_ip(session: Session, ip: str, interface: str) -> None:
    """Keep an IP address on one working node."""
    from orca.commands.public_address import wait_for_holder

    async with session.client() as client:
        await client.about_address.put_floating_ip(ip, interface)
        _show(await wait_for_holder(client.about_address, ip), session.console)


@_floating.subcommand("rm", _IP, confirm="Stop serving {ip}?", examples=["orca address floating rm 192.168.1.50"])
async def _remove_floating_ip(session: Session, ip: str) -> None:
    """Release a floating IP."""
    async with session.client() as client:
        _show(await client.about_address.remove_floating_ip(ip), session.console)


async def _zone_request(options: dict[str, Any]) -> ZoneRequest:
    import trio

    from orca.errors import InvalidRequestError
    from orca.model.ingress.public_address import DnsAccount, DnsProvider, ZoneRequest

    try:
        provider = DnsProvider(options["provider"])
    except ValueError:
        raise InvalidRequestError(f"--provider must be {_PROVIDERS}") from None
    secret = await trio.to_thread.run_sync(_read_secret, abandon_on_cancel=True)
    account = DnsAccount(
        provider=provider, secret=secret, key_id=options["key_id"] or "", server=options["server"] or ""
    )
    return ZoneRequest(account=account, ttl_s=options["ttl"], allow_private=options["allow_private"])


def _read_secret() -> str:
    from getpass import getpass

    from orca.text import read_standard_input

    if sys.stdin.isatty():
        return getpass("API token or secret key (hidden): ").strip()
    return read_standard_input().strip()


def _show(reply: PublicAddressReply, console: Console) -> None:
    from orca.cli.output.text_layout import Column, clean

    if console.as_json:
        console.data(reply)
        return
    if not (reply.zones or reply.floating_ips):
        console.line("no address is managed; see `orca address --help`", "dim")
        return
    tables = {
        ("ZONE", "PROVIDER", "TTL"): [(one.zone, one.provider.value, f"{one.ttl_s}s") for one in reply.zones],
        ("DOMAIN", "STATE", "RECORDS"): [
            (
                one.domain,
                "pending" if one.is_pending else "managed" if one.is_owned else "unmanaged",
                ", ".join(one.addresses),
            )
            for one in reply.domains
        ],
        ("FLOATING IP", "HOLDER", "CANDIDATES"): [
            (one.address, one.holder, ", ".join(one.candidates)) for one in reply.floating_ips
        ],
        ("NODE", "ADDRESSES", "INGRESS"): [
            (one.name, ", ".join(one.addresses), one.problem or "ok") for one in reply.nodes
        ],
    }
    for number, (titles, rows) in enumerate(one for one in tables.items() if one[1]):
        if number:
            console.line("")
        console.table(tuple(map(Column, titles)), [[clean(cell) or "-" for cell in row] for row in rows])
    for problem in (
        *(f"{one.zone} cannot be updated: {one.problem}" for one in reply.zones if one.problem),
        *(f"{one.domain} {one.problem}; fix: {one.fix}" for one in reply.domains if one.problem),
        *(f"{one.address}: {one.problem}" for one in reply.floating_ips if one.problem),
    ):
        console.line(clean(problem), "yellow")
