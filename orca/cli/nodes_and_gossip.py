"""Membership commands: `orca nodes` and `orca gossip`."""

from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.init_and_upgrade import SETUP_OPTIONS
from orca.cli.name_completion import complete_node
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.client import NodeClient
    from orca.model.member_view import GossipKeyReply, GossipReply, KeysReply, MemberView, NodesReply
    from orca.model.token_and_ca_view import NodeRemoval

_ACTIONS: Final = ("status", "keys list", "keys show", "keys rotate", "pause", "resume", "send NAME [TEXT]")
_REBOOT_S: Final = 600
STATE_STYLES: Final = {
    "alive": "green",
    "suspect": "yellow",
    "leaving": "yellow",
    "left": "dim",
    "failed": "red",
    "removed": "dim",
}


_GOSSIP: Final = (
    "`keys show` prints the gossip encryption key, which a Serf agent needs to join; this is audited. `keys rotate` "
    "replaces the key on all nodes and Serf agents. `pause` stops state exchange with this node; failure detection "
    "continues."
)
_NODES: Final = (
    "`add` sets up servers over SSH as `orca init` does, with the settings of a member, and joins them.\n\n"
    "`reboot` reboots all hosts over SSH, or those named by node or as USER@HOST, one at a time. It goes on only while "
    "the cluster can spare the next host, and waits until each is back, has caught up and its standbys stream.\n\n"
    "`rm` removes a node permanently: the other nodes reject it within seconds, and its identity cannot rejoin. To "
    "remove a healthy node gracefully, run `orca leave` on it instead."
)


@subcommand(
    "nodes",
    argument(
        "words", nargs=-1, metavar="[add USER@HOST... | reboot [NODE...] | rm NODE]", shell_complete=complete_node
    ),
    option(
        "--force",
        "is_forced",
        is_flag=True,
        help="rm: remove the node even if replicas are assigned to it. reboot: accept a loss of the quorum meanwhile.",
    ),
    option(
        "--timeout",
        "timeout_s",
        type=click.IntRange(10, 86_400),
        metavar="SECONDS",
        help=f"reboot: time for each host to boot, and again to recover (default: {_REBOOT_S}).",
    ),
    *SETUP_OPTIONS,
    more=_NODES,
    is_plain=lambda words, **_others: not words or words[0] in {"add", "reboot"},
)
async def nodes_command(  # noqa: PLR0913, PLR0917 - one for each option
    session: Session,
    words: tuple[str, ...],
    is_forced: bool,
    timeout_s: int | None,
    config_file: str | None,
    advertise: tuple[str, ...],
    public_addresses: tuple[str, ...],
    is_confirmed: bool,
) -> None:
    """List, add, reboot or remove nodes."""
    from orca.errors import InvalidRequestError

    for flag, value, actions in (
        ("--force", is_forced, ("rm", "reboot")),
        ("--timeout", timeout_s, ("reboot",)),
        ("--config", config_file, ("add",)),
        ("--advertise", advertise, ("add",)),
        ("--public-address", public_addresses, ("add",)),
        ("--yes", is_confirmed, ("add", "reboot")),
    ):
        if value and not (words and words[0] in actions):
            raise InvalidRequestError(f"{flag} only applies to orca nodes {' and '.join(actions)}")
    match words:
        case ():
            _show(await session.reads().nodes(), session.console, show_nodes)
        case ("add", *hosts) if hosts:
            from orca.cli.servers.commands import AddressOptions, add_nodes, read_settings

            addresses = AddressOptions(advertise, public_addresses)
            add_nodes(session, hosts, read_settings(config_file), addresses, is_confirmed=is_confirmed)
        case ("reboot", *hosts):
            from orca.cli.servers.commands import reboot_nodes

            reboot_nodes(session, hosts, timeout_s or _REBOOT_S, is_forced=is_forced, is_confirmed=is_confirmed)
        case ("rm", name):
            async with session.client() as client:
                await list_volumes_at_stake(client, name, session.console)
                removal = await client.remove_node(name, force=is_forced)
            _show(removal, session.console, _removal)
        case _:
            raise InvalidRequestError(
                f"invalid arguments {' '.join(words)!r}; usage: orca nodes [rm NODE], orca nodes add USER@HOST... "
                "or orca nodes reboot [NODE...]"
            )


async def list_volumes_at_stake(client: "NodeClient", node: str, console: "Console") -> None:
    """Print the volumes that would be lost by removing `node`."""
    from orca.cli.text_layout import clean
    from orca.errors import NotFoundError

    try:
        found = await client.node_care(node)
    except NotFoundError:
        return  # the removal decides whether that is an error
    if found.volumes:
        console.note(
            f"warning: removing {clean(found.name)} loses these volumes; `orca drain --with-volumes` moves them:"
        )
    for line in found.volumes:
        console.note(f"  {clean(line)}")


def _removal(removal: "NodeRemoval", console: "Console") -> None:
    from orca.cli.text_layout import clean

    console.line(f"removed {clean(removal.name)} ({removal.node}) from the cluster", "green")
    for note in removal.notes:
        console.line(f"  {note}", "dim")


def show_nodes(reply: "NodesReply", console: "Console") -> None:
    """Print the member table."""
    from orca.cli.text_layout import Cell, Column, clean

    columns = (
        Column("NAME", shrinks_to=10),
        Column("ADDRESS", shrinks_to=12),
        Column("STATE"),
        Column("FOR", is_number=True),
        Column("SEEN", is_number=True),
        Column("RTT", is_number=True),
        Column("ZONE", shrinks_to=4),
        Column("VERSION", shrinks_to=6),
    )
    rows: list[list[Cell | str]] = [
        [
            clean(member.name) + (" *" if member.is_observer else ""),
            member.address,
            Cell(_state_text(member), STATE_STYLES[member.state.value]),
            format_span(member.state_age_ms),
            "-" if member.heard_age_ms is None else f"{format_span(member.heard_age_ms)} ago",
            "-" if member.rtt_ms is None else f"{member.rtt_ms:.1f} ms",
            clean(member.zone) or "-",
            clean(member.version) or "serf",
        ]
        for member in reply.members
    ]
    console.table(columns, rows)
    alive = sum(member.state.value in {"alive", "suspect"} for member in reply.members)
    observer = next((clean(member.name) for member in reply.members if member.is_observer), "this node")
    console.line(f"{alive} of {len(reply.members)} alive, as seen by {observer} (*)", "dim")
    if reply.health_score:
        console.line(
            f"{observer} is degraded (health score {reply.health_score}); its view may be unreliable", "yellow"
        )


def _state_text(member: "MemberView") -> str:
    if member.availability is None or member.availability.value == "active":
        return member.state.value
    return f"{member.state.value}, {member.availability.value}"


def format_span(milliseconds: int) -> str:
    """Format a duration for display."""
    from orca.model.units import format_duration

    return format_duration(milliseconds / 1000 if milliseconds < 1000 else round(milliseconds / 1000))


@subcommand(
    "gossip",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option("--key-file", metavar="FILE", help="keys rotate: file with the new base64 key (default: generate one)."),
    option("--allow-absent", is_flag=True, help="keys rotate: proceed even if members have failed."),
    more=_GOSSIP,
)
async def gossip_command(session: Session, words: tuple[str, ...], key_file: str | None, allow_absent: bool) -> int:
    """Dispatch an `orca gossip` subcommand."""
    from orca.errors import InvalidRequestError
    from orca.model.member_view import RotateRequest, UserEventRequest

    console = session.console
    async with session.client(is_about_node=words in {("pause",), ("resume",)}) as client:
        match words or ("status",):
            case ("status",):
                _show(await client.gossip(), console, _status)
            case ("keys",) | ("keys", "list"):
                _show(await client.gossip_keys(), console, _keys)
            case ("keys", "show"):
                _show(await client.gossip_key(), console, _key)
            case ("keys", "rotate"):
                request = RotateRequest(key=_read_key(key_file), allow_absent=allow_absent)
                reply = await client.rotate_gossip_keys(request)
                _show(reply, console, _rotation)
                return 0 if reply.is_done else 1
            case ("pause" | "resume" as word,):
                _show(await client.pause_gossip(is_paused=word == "pause"), console, _status)
            case ("send", name):
                await client.send_event(UserEventRequest(name=name))
            case ("send", name, payload):
                await client.send_event(UserEventRequest(name=name, payload=payload))
            case _:
                raise InvalidRequestError(
                    f"invalid arguments {' '.join(words)!r} for orca gossip; expected one of: {', '.join(_ACTIONS)}"
                )
    return 0


def _show(reply: Any, console: "Console", draw: Any) -> None:
    if console.as_json:
        console.data(reply)
    else:
        draw(reply, console)


def _read_key(path: str | None) -> str:
    from pathlib import Path

    from orca.errors import InvalidRequestError

    if path is None:
        return ""
    try:
        return Path(path).read_text("utf-8-sig").strip()
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidRequestError(f"cannot read {path}: {error}") from error


def _status(reply: "GossipReply", console: "Console") -> None:
    console.line(f"{reply.address}, profile {reply.profile}, {'encrypted' if reply.is_encrypted else 'not encrypted'}")
    if reply.agent:
        console.line(f"membership is delegated to the Serf agent at {reply.agent}")
    if reply.problem:
        console.problem(reply.problem, "red")
    if reply.rpc:
        console.line(f"Serf RPC is listening on {reply.rpc}")
    if reply.is_paused:
        console.line("paused: no state is sent or received; run `orca gossip resume` to continue", "yellow")
    console.line(f"health score {reply.health_score} (0 is healthy), {reply.fact_bytes} bytes of gossiped state")
    for title, numbers in (("counts", reply.counts), ("queues", reply.queues), ("drops", reply.drops)):
        console.line(f"{title}:")
        for name, number in numbers.items():
            console.line(f"  {name:<32} {number:>12}")
        if not numbers:
            console.line("  none", "dim")


def _keys(reply: "KeysReply", console: "Console") -> None:
    from orca.cli.text_layout import Column

    for report in reply.reports:
        columns = (Column("KEY"), Column("MEMBERS", is_number=True), Column("PRIMARY ON", is_number=True))
        rows = [
            [key, f"{count}/{report.expected}", f"{report.primary_keys.get(key, 0)}/{report.expected}"]
            for key, count in report.keys.items()
        ]
        console.table(columns, rows)
        _print_failures(report, console)


def _key(reply: "GossipKeyReply", console: "Console") -> None:
    """Print only the key, for `serf agent -encrypt="$(orca gossip keys show)"`."""
    console.line(reply.key)


def _rotation(reply: "KeysReply", console: "Console") -> None:
    for report in reply.reports:
        attempt = f", attempt {report.attempt}" if report.attempt > 1 else ""
        console.line(f"{report.operation.replace('_', ' ')}: {report.answered} of {report.expected} members{attempt}")
        _print_failures(report, console)
    if reply.is_done:
        console.line("done: only the new key remains", "green")
        if reply.reason:
            console.line(reply.reason, "yellow")
    else:
        console.problem(f"stopped: {reply.reason}", "red bold")


def _print_failures(report: Any, console: "Console") -> None:
    for node, why in report.failures.items():
        console.line(f"  {node}: {why}", "red")
    if report.silent:
        console.line(f"  no response from {', '.join(report.silent)}", "yellow")
