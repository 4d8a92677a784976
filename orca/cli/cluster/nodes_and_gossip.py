"""Membership commands: `orca nodes` and `orca gossip`."""

from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.arguments.name_completion import complete_member
from orca.cli.arguments.time_option import DurationOrNumber
from orca.cli.cluster.init_and_upgrade import SETUP_OPTIONS
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option, yes_option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.model.access.join_tokens_and_cas import NodeRemoval
    from orca.model.nodes.members import GossipKeyReply, GossipReply, KeysReply, MemberView, NodesReply

STATE_STYLES: Final = {
    "alive": "green",
    "suspect": "yellow",
    "leaving": "yellow",
    "left": "dim",
    "failed": "red",
    "removed": "dim",
}

nodes_command = CommandGroup("nodes", default="ls")


@nodes_command.subcommand("ls", is_plain=True, examples=["orca nodes ls"])
async def _ls(session: Session) -> None:
    """List the nodes, as the connected one sees them."""
    _show(await session.reads().nodes(), session.console, show_nodes)


@nodes_command.subcommand(
    "add",
    argument("hosts", nargs=-1, required=True, metavar="USER@HOST..."),
    option("--witness", "is_witness", is_flag=True, help="Make the host a witness, which only votes."),
    option("--no-witness", "is_full", is_flag=True, help="Make a witness a full node."),
    *SETUP_OPTIONS,
    examples=["orca nodes add root@203.0.113.8", "orca nodes add root@198.51.100.9 --witness"],
)
def _add(  # noqa: PLR0913, PLR0917 - one for each option
    session: Session,
    hosts: tuple[str, ...],
    is_witness: bool,
    is_full: bool,
    config_file: str | None,
    advertise: tuple[str, ...],
    public_addresses: tuple[str, ...],
    is_confirmed: bool,
) -> None:
    """Set up servers over SSH and join them to the cluster.

    Works like `orca init`, with the settings of a member. Name a member to change its settings or its role.
    """
    from orca.cli.servers.commands import HostOptions, add_nodes, read_settings
    from orca.errors import InvalidRequestError

    if is_witness and is_full:
        raise InvalidRequestError("--witness and --no-witness are mutually exclusive")
    if (is_witness or is_full) and len(hosts) > 1:
        raise InvalidRequestError("--witness and --no-witness take one host", hint="add the others in another command")

    options = HostOptions(advertise, public_addresses, {hosts[0]: is_witness} if is_witness or is_full else {})
    add_nodes(session, hosts, read_settings(config_file), options, is_confirmed=is_confirmed)


@nodes_command.subcommand(
    "reboot",
    argument("hosts", nargs=-1, metavar="[NODE...]", shell_complete=complete_member),
    option("--force", "is_forced", is_flag=True, help="Accept a loss of the quorum meanwhile."),
    option(
        "--timeout",
        "timeout_s",
        type=DurationOrNumber(click.IntRange(10, 86_400)),
        default=600,
        help="Time for each host to boot, and again to recover (default: 10m).",
    ),
    yes_option(),
    examples=["orca nodes reboot", "orca nodes reboot n2 --timeout 20m"],
)
def _reboot(session: Session, hosts: tuple[str, ...], is_forced: bool, timeout_s: int, is_confirmed: bool) -> None:
    """Reboot hosts over SSH, one at a time.

    Reboots all hosts, or those named by node or as USER@HOST. It goes on only while the cluster can spare the next
    host, and waits until each is back, has caught up and its standbys stream.
    """
    from orca.cli.servers.commands import reboot_nodes

    reboot_nodes(session, hosts, timeout_s, is_forced=is_forced, is_confirmed=is_confirmed)


@nodes_command.subcommand(
    "rm",
    argument("name", metavar="NODE", shell_complete=complete_member),
    option("--force", "is_forced", is_flag=True, help="Remove the node even if replicas are assigned to it."),
    yes_option(),
    examples=["orca nodes rm n3"],
)
async def _rm(session: Session, name: str, is_forced: bool, is_confirmed: bool) -> None:
    """Remove a node permanently.

    The other nodes reject it within seconds, and its identity cannot rejoin. To remove a healthy node gracefully, run
    `orca leave` on it instead.
    """
    from orca.cli.confirmation import confirm_in_thread

    async with session.client() as client:
        await list_volumes_at_stake(client, name, session.console)
        await warn_of_stopped_writes(client, name, session.console)
        if not is_confirmed:
            await confirm_in_thread(session.console, f"Remove node {name} permanently?")
        _show(await client.remove_node(name, force=is_forced), session.console, _removal)


async def list_volumes_at_stake(client: NodeClient, node: str, console: Console) -> None:
    """Print the volumes that would be lost by removing `node`."""
    from orca.cli.output.text_layout import clean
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


async def warn_of_stopped_writes(client: NodeClient, node: str, console: Console) -> None:
    """Print the services that would accept no writes without `node`, and how to avoid that."""
    from orca.cli.output.text_layout import clean
    from orca.errors import OrcaError
    from orca.messages.move_warnings import stopped_write_warnings

    try:
        reply = await client.node_loss(node)
    except OrcaError:
        return  # the command itself reports an unknown node or a lost quorum
    for warning in stopped_write_warnings(reply):
        console.warning(clean(warning))


def _removal(removal: NodeRemoval, console: Console) -> None:
    from orca.cli.output.text_layout import clean

    console.line(f"removed {clean(removal.name)} ({removal.node}) from the cluster", "green")
    for note in removal.notes:
        console.line(f"  {note}", "dim")


def show_nodes(reply: NodesReply, console: Console) -> None:
    """Print the member table."""
    from orca.cli.output.text_layout import Cell, Column, clean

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


def _state_text(member: MemberView) -> str:
    if member.is_witness:
        return f"{member.state.value}, witness"
    if member.availability is None or member.availability.value == "active":
        return member.state.value
    return f"{member.state.value}, {member.availability.value}"


def format_span(milliseconds: int) -> str:
    """Format a duration for display."""
    from orca.model.units import format_duration

    return format_duration(milliseconds / 1000 if milliseconds < 1000 else round(milliseconds / 1000))


gossip_command = CommandGroup("gossip", default="status")


@gossip_command.subcommand("status", examples=["orca gossip status"])
async def _show_status(session: Session) -> None:
    """Show the connected node's gossip settings and counters."""
    async with session.client() as client:
        _show(await client.gossip(), session.console, _status)


_keys_command = gossip_command.subgroup("keys", "Manage the keys that encrypt gossip.", default="ls")


@_keys_command.subcommand("ls", examples=["orca gossip keys ls"])
async def _list_keys(session: Session) -> None:
    """List the keys, and how many members have each."""
    async with session.client() as client:
        _show(await client.gossip_keys(), session.console, _keys)


@_keys_command.subcommand("show", examples=["orca gossip keys show"])
async def _show_key(session: Session) -> None:
    """Print the key, which a Serf agent needs to join. This is audited."""
    async with session.client() as client:
        _show(await client.gossip_key(), session.console, _key)


@_keys_command.subcommand(
    "rotate",
    option("--key-file", metavar="FILE", help="File with the new base64 key (default: generate one)."),
    option("--allow-absent", is_flag=True, help="Proceed even if members have failed."),
    examples=["orca gossip keys rotate"],
)
async def _rotate_key(session: Session, key_file: str | None, allow_absent: bool) -> int:
    """Replace the key on all nodes and Serf agents."""
    from orca.model.nodes.members import RotateRequest

    async with session.client() as client:
        reply = await client.rotate_gossip_keys(RotateRequest(key=_read_key(key_file), allow_absent=allow_absent))
    _show(reply, session.console, _rotation)
    return 0 if reply.is_done else 1


@gossip_command.subcommand("pause", examples=["orca gossip pause"])
async def _pause(session: Session) -> None:
    """Stop the exchange of state with the connected node.

    Failure detection continues.
    """
    async with session.client(is_about_node=True) as client:
        _show(await client.pause_gossip(is_paused=True), session.console, _status)


@gossip_command.subcommand("resume", examples=["orca gossip resume"])
async def _resume(session: Session) -> None:
    """Exchange state with the connected node again."""
    async with session.client(is_about_node=True) as client:
        _show(await client.pause_gossip(is_paused=False), session.console, _status)


@gossip_command.subcommand(
    "send",
    argument("name"),
    argument("payload", default="", metavar="[TEXT]"),
    examples=["orca gossip send deployed v2"],
)
async def _send(session: Session, name: str, payload: str) -> None:
    """Send a Serf user event to all members."""
    from orca.model.nodes.members import UserEventRequest

    async with session.client() as client:
        await client.send_event(UserEventRequest(name=name, payload=payload))


def _show(reply: Any, console: Console, draw: Any) -> None:
    if console.as_json:
        console.data(reply)
    else:
        draw(reply, console)


def _read_key(path: str | None) -> str:
    from orca.text import read_text_file

    return "" if path is None else read_text_file(path).strip()


def _status(reply: GossipReply, console: Console) -> None:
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


def _keys(reply: KeysReply, console: Console) -> None:
    from orca.cli.output.text_layout import Column

    for report in reply.reports:
        columns = (Column("KEY"), Column("MEMBERS", is_number=True), Column("PRIMARY ON", is_number=True))
        rows = [
            [key, f"{count}/{report.expected}", f"{report.primary_keys.get(key, 0)}/{report.expected}"]
            for key, count in report.keys.items()
        ]
        console.table(columns, rows)
        _print_failures(report, console)


def _key(reply: GossipKeyReply, console: Console) -> None:
    """Print only the key, for `serf agent -encrypt="$(orca gossip keys show)"`."""
    console.line(reply.key)


def _rotation(reply: KeysReply, console: Console) -> None:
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


def _print_failures(report: Any, console: Console) -> None:
    for node, why in report.failures.items():
        console.line(f"  {node}: {why}", "red")
    if report.silent:
        console.line(f"  no response from {', '.join(report.silent)}", "yellow")
