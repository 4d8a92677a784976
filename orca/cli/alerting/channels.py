"""`orca alerts notify`: manage notification channels."""

import sys
from typing import TYPE_CHECKING

from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.alerts.notification_channels import ChannelRequest, ChannelsReply

notify_command = CommandGroup(
    "alerts notify", more="Manage channels notified when alerts fire, worsen or resolve.", default="ls"
)


@notify_command.subcommand("ls", examples=["orca alerts notify ls"])
async def _ls(session: Session) -> None:
    """List the channels, without their addresses."""
    async with session.client() as client:
        show(await client.channels(), session.console)


@notify_command.subcommand(
    "add",
    argument("name"),
    argument("address", default="-", metavar="[ADDRESS|@FILE|-]"),
    option("--severity", metavar="SEVERITY", help="Minimum severity: info, warning (default) or error."),
    option("--project", metavar="PROJECT", help="Notify only of this project's alerts."),
    option("--daily", "daily_at", default="", metavar="HH:MM", help="Also send a summary of the last day then."),
    option("--time-zone", default="UTC", metavar="ZONE", help="That of --daily, such as Europe/Berlin (default: UTC)."),
    examples=["orca alerts notify add ops json://hooks.example.com/orca --severity error"],
)
async def _add(
    session: Session,
    name: str,
    address: str,
    *,
    severity: str | None,
    project: str | None,
    daily_at: str,
    time_zone: str,
) -> None:
    """Add or replace a channel.

    ADDRESS is an Apprise URL (json://host/path, slack://…, mailto://…) and is stored as a secret. By default it is read
    from standard input or a hidden prompt.
    """
    from msgspec.structs import replace

    from orca.model.ids import ChannelName

    async with session.client() as client:
        request = replace(_request(name, address, severity, project), daily_at=daily_at, time_zone=time_zone)
        reply = await client.about_alerts.put_channel(ChannelName(name), request)
    show(reply, session.console)
    session.console.note(f"send a test notification with: orca alerts notify test {name}")


@notify_command.subcommand(
    "rm", argument("name"), confirm="Remove channel {name} and its address?", examples=["orca alerts notify rm ops"]
)
async def _rm(session: Session, name: str) -> None:
    """Remove a channel."""
    from orca.model.ids import ChannelName

    async with session.client() as client:
        session.console.result(await client.about_alerts.remove_channel(ChannelName(name)), f"removed channel {name}")


@notify_command.subcommand("test", argument("name"), examples=["orca alerts notify test ops"])
async def _test(session: Session, name: str) -> None:
    """Send a test notification."""
    from orca.model.ids import ChannelName

    async with session.client() as client:
        reply = await client.about_alerts.test_channel(ChannelName(name))
    session.console.result(reply, f"{name}: test notification delivered")


def _request(name: str, address: str, severity: str | None, project: str | None) -> ChannelRequest:
    from orca.errors import InvalidRequestError
    from orca.model.alerts.notification_channels import ChannelRequest
    from orca.model.events import Severity
    from orca.model.ids import ProjectName

    known = {one.value: one for one in Severity}
    if severity is not None and severity not in known:
        raise InvalidRequestError(f"unknown severity {severity[:40]!r}: must be one of {', '.join(known)}")
    return ChannelRequest(
        address=read_address(name, address),
        severity=Severity.WARNING if severity is None else known[severity],
        project=None if project is None else ProjectName(project),
    )


def read_address(name: str, text: str) -> str:
    """Resolve `text` to an address: a literal, `@FILE`, or `-` for stdin. Blocks. Raises InvalidRequestError."""
    from getpass import getpass

    from orca.errors import InvalidRequestError
    from orca.text import decode_text, read_text_file

    if text.startswith("@"):
        found = read_text_file(text[1:]).strip()
    elif text != "-":
        found = text
    elif sys.stdin.isatty():
        found = getpass(f"Address for {name} (hidden): ").strip()
    else:
        found = decode_text(sys.stdin.buffer.readline(), "standard input").strip()
    if not found:
        raise InvalidRequestError("the address is empty", hint="pass it as an argument, on stdin, or as @FILE")
    return found


def show(reply: ChannelsReply, console: Console) -> None:
    """Print the channel table."""
    from orca.cli.output.text_layout import Cell, Column, clean

    if console.as_json:
        console.data(reply)
        return
    if not reply.channels:
        console.line("no notification channels; add one with `orca alerts notify add NAME ADDRESS`", "dim")
        return
    columns = (
        Column("CHANNEL"),
        Column("SEVERITY"),
        Column("PROJECT", shrinks_to=8),
        Column("DAILY", shrinks_to=5),
        Column("FIRING", is_number=True),
        Column("PENDING", is_number=True),
        Column("BY", shrinks_to=8),
    )
    rows: list[list[Cell | str]] = [
        [
            clean(one.name),
            one.severity.value,
            clean(one.project or "all"),
            clean(f"{one.daily_at} {one.time_zone}" if one.daily_at else "-"),
            str(one.firing),
            Cell(str(one.waiting), "yellow" if one.waiting else ""),
            clean(one.created_by),
        ]
        for one in reply.channels
    ]
    console.table(columns, rows)
