"""Placement commands: `orca why`, `label`, `cordon`, `uncordon`, `drain` and `undrain`."""

from typing import TYPE_CHECKING, Final

from orca.cli.arguments.name_completion import complete_member, complete_target
from orca.cli.arguments.time_option import Duration
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from collections.abc import Mapping

    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.model.nodes.placement import NodeCareReply, WhyReply
    from orca.model.spec.service import ScheduleSpec

POLL_S: Final = 0.5
STUCK_S: Final = 10.0
"""A drain stops waiting when none of the remaining volumes has been able to move for this long."""
DRAIN_TIMEOUT: Final = "1h"
_NODE: Final = argument("name", metavar="NODE", shell_complete=complete_member)


@subcommand(
    "why",
    argument("target", metavar="SERVICE|REPLICA", shell_complete=complete_target),
    more=(
        "Shows whether each node can take another replica, and why each replica is staying, waiting or moving. Any "
        "node can respond, using its own view of the cluster."
    ),
    examples=["orca why web.2"],
)
async def why_command(session: Session, target: str) -> None:
    """Explain the scheduler's decisions."""
    import msgspec

    from orca.cli.output.response_tables import diagnoses
    from orca.commands.name_resolution import OneReplica, resolve_target
    from orca.commands.ps import degraded_of

    async with session.client() as client:
        found = resolve_target(target, (await client.services()).services)
        reply = await client.why(found.service.id)
    if found.service.restore:
        reply = msgspec.structs.replace(reply, waits_for=found.service.restore)
    if isinstance(found, OneReplica):
        only = tuple(one for one in reply.copies if one.allocation == found.copy.id)
        reply = msgspec.structs.replace(reply, copies=only)
    if session.console.as_json:
        session.console.data(reply)
        return
    show_why(reply, session.console)
    if found.service.schedule is not None:
        session.console.line(f"no permanent replicas: {when_text(found.service.schedule)}")
    diagnoses(degraded_of([found.service]), session.console)


def when_text(schedule: ScheduleSpec) -> str:
    """Describe when a scheduled service runs."""
    from orca.cli.output.text_layout import clean

    moments = [f"at {clean(schedule.cron)} ({clean(schedule.time_zone)})"] if schedule.cron else []
    events = [f"after each {' or '.join(clean(one) for one in schedule.events)} event"] if schedule.events else []
    return f"runs {' and '.join((*moments, *events))}"


def show_why(reply: WhyReply, console: Console) -> None:
    """Print the node table, then the replica table."""
    from orca.cli.output.text_layout import Cell, Column, clean
    from orca.model.ids import display_name

    columns = (Column("NODE", shrinks_to=10), Column("REPLICAS", is_number=True), Column("ELIGIBLE", shrinks_to=20))
    rows: list[list[Cell | str]] = [
        [
            clean(one.name),
            str(one.copies),
            Cell(f"no: {clean(one.refusal)}", "yellow") if one.refusal else Cell("yes", "green"),
        ]
        for one in reply.nodes
    ]
    console.table(columns, rows)
    if reply.copies:
        console.line("")
        name = display_name(reply.service)
        where = (Column("REPLICA", shrinks_to=8), Column("NODE", shrinks_to=8), Column("REASON", shrinks_to=20))
        console.table(
            where, [[f"{name}.{one.slot + 1}", clean(one.node_name), clean(one.reason)] for one in reply.copies]
        )
    if reply.waits_for:
        console.line(f"waits: {clean(reply.waits_for)}", "yellow")
    for line in reply.scaling:
        console.line(clean(line))


@subcommand(
    "label",
    _NODE,
    argument("labels", nargs=-1, metavar="[KEY=VALUE | KEY-]..."),
    more=(
        "KEY=VALUE sets a label and KEY- removes one. Without arguments, the labels are listed. Labels set here "
        "override those in the node's configuration. Replicas that no longer match are moved, start-first."
    ),
    examples=["orca label n1 disk=ssd zone-"],
)
async def label_command(session: Session, name: str, labels: tuple[str, ...]) -> None:
    """List or change a node's labels."""
    from orca.errors import InvalidRequestError
    from orca.model.nodes.placement import LabelRequest

    wanted: dict[str, str] = {}
    remove: list[str] = []
    for text in labels:
        key, mark, value = text.partition("=")
        if mark and key:
            wanted[key] = value
        elif not mark and len(text) > 1 and text.endswith("-"):
            remove.append(text[:-1])
        else:
            raise InvalidRequestError(f"invalid label {text!r}: use KEY=VALUE to set or KEY- to remove")
    async with session.client() as client:
        if not labels:
            reply = await client.node_care(name)
        else:
            reply = await client.care_for(name, "label", LabelRequest(labels=wanted, remove=tuple(remove)))
    if session.console.as_json:
        session.console.data(reply)
    else:
        _show_labels(reply.labels, session.console)


def _show_labels(labels: Mapping[str, str], console: Console) -> None:
    from orca.cli.output.text_layout import clean

    for key, value in sorted(labels.items()):
        console.line(f"{clean(key)}={clean(value)}")
    if not labels:
        console.line("no labels", "dim")


@subcommand(
    "cordon",
    _NODE,
    option("--reason", default="", metavar="TEXT", help="Reason, shown by orca why."),
    more="Running replicas are not affected. Undo with `orca uncordon`.",
    examples=["orca cordon n2 --reason 'failing disk'"],
)
async def cordon_command(session: Session, name: str, reason: str) -> None:
    """Mark a node as unschedulable."""
    from orca.model.nodes.placement import CordonRequest

    async with session.client() as client:
        reply = await client.care_for(name, "cordon", CordonRequest(reason=reason))
    _print_result(reply, session.console, f"{reply.name} is cordoned; {len(reply.left)} replicas remain on it")


@subcommand("uncordon", _NODE, more="Same as `orca undrain`.", examples=["orca uncordon n2"])
async def uncordon_command(session: Session, name: str) -> None:
    """Mark a cordoned node as schedulable."""
    await _undrain(session, name)


@subcommand(
    "undrain",
    _NODE,
    more=(
        "Stateless services that are unevenly spread, and services whose home is this node, move replicas back by "
        "themselves, unless they set `placement.rebalance = false`. Volumes do not move back."
    ),
    examples=["orca undrain n2"],
)
async def undrain_command(session: Session, name: str) -> None:
    """Mark a drained node as schedulable."""
    await _undrain(session, name)


async def _undrain(session: Session, name: str) -> None:
    from orca.model.nodes.placement import UndrainRequest

    async with session.client() as client:
        reply = await client.care_for(name, "undrain", UndrainRequest())
    _print_result(reply, session.console, f"{reply.name} is schedulable")


@subcommand(
    "drain",
    _NODE,
    option("--reason", default="", metavar="TEXT", help="Reason, shown by orca why."),
    option(
        "--deadline",
        "deadline_s",
        type=Duration(is_request_error=True),
        help="Stop any remaining replicas after this time (default: never).",
    ),
    option("--with-volumes", is_flag=True, help="Also move the node's volumes, with the replicas that use them."),
    option("--dry-run", "is_dry_run", is_flag=True, help="Only show what would happen to each replica."),
    option("--detach", "-d", "is_detached", is_flag=True, help="Do not wait until the node is empty."),
    option(
        "--timeout",
        "timeout_s",
        default=DRAIN_TIMEOUT,
        type=Duration(is_request_error=True),
        help=f"How long this command waits (default: {DRAIN_TIMEOUT}).",
    ),
    more=(
        "Replacements start on other nodes before the replicas here stop. A replica that cannot overlap with its "
        "replacement stops first, once another node can take it. Replicas with local volumes stay, unless "
        "--with-volumes is given, and jobs may run to completion. Projects that fail over switch to a standby. "
        "Remaining replicas are listed with the reason."
    ),
    examples=["orca drain n2 --with-volumes --deadline 30m"],
)
async def drain_command(  # noqa: PLR0913 - one parameter per option
    session: Session,
    name: str,
    reason: str,
    deadline_s: float | None,
    is_detached: bool,
    timeout_s: float,
    with_volumes: bool = False,
    *,
    is_dry_run: bool = False,
) -> int:
    """Move a node's replicas to other nodes."""
    import math

    import trio

    from orca.cli.cluster.nodes_and_gossip import warn_of_stopped_writes
    from orca.cli.output.plan_text import show_dry_run
    from orca.model.nodes.placement import DrainRequest

    if is_dry_run:
        async with session.client() as client:
            show_dry_run(await client.plan_drain(name, with_volumes=with_volumes), session.console)
        return 0

    async with session.client() as client:
        await _warn_of_unreplicated_data(client, name, session.console)
        await warn_of_stopped_writes(client, name, session.console)
        request = DrainRequest(reason=reason, deadline_s=deadline_s, with_volumes=with_volumes)
        reply = await client.care_for(name, "drain", request)
        if not is_detached:
            told: tuple[str, ...] = ()
            with trio.move_on_after(timeout_s), trio.CancelScope() as stuck:
                while reply.left or reply.volumes_left:
                    told = _progress(reply, session.console, told)
                    is_stuck = reply.volumes_left and all(one.is_stuck for one in reply.volumes_left)
                    stuck.deadline = min(stuck.deadline, trio.current_time() + STUCK_S) if is_stuck else math.inf
                    await trio.sleep(POLL_S)
                    reply = await client.node_care(name)
    rest = f"{len(reply.left)} replicas left" if reply.left else "no replicas left"
    if with_volumes or reply.volumes_left:
        rest += f", {len(reply.volumes_left) or 'no'} volumes left"
    _print_result(reply, session.console, f"{reply.name} is drained: {rest}")
    return 1 if (reply.left or reply.volumes_left) and not is_detached else 0


async def _warn_of_unreplicated_data(client: NodeClient, name: str, console: Console) -> None:
    from orca.cli.output.text_layout import clean
    from orca.errors import NotFoundError
    from orca.messages.move_warnings import drain_warnings

    try:
        node = (await client.node_care(name)).node
    except NotFoundError:
        return  # the leader decides: it may know a node that has only just joined
    reply = await client.services()
    for warning in drain_warnings(reply.failover, reply.services, node):
        console.warning(clean(warning))


def _progress(reply: NodeCareReply, console: Console, told: tuple[str, ...]) -> tuple[str, ...]:
    """Print the remaining replicas whenever they change."""
    lines = _left(reply)
    if lines != told:
        console.note(f"{len(lines)} left on {reply.name}")
        for line in lines[:20]:
            console.note(f"  {line}")
    return lines


def _left(reply: NodeCareReply) -> tuple[str, ...]:
    from orca.cli.output.text_layout import clean
    from orca.model.ids import display_name

    return (
        *(clean(f"volume {one.volume}: {one.reason}") for one in reply.volumes_left),
        *(f"{display_name(one.service)}.{one.slot + 1} {clean(one.reason)}" for one in reply.left),
    )


def _print_result(reply: NodeCareReply, console: Console, line: str) -> None:
    if console.as_json:
        console.data(reply)
        return
    console.line(line, "yellow" if _left(reply) and reply.availability.value == "draining" else "green")
    if reply.availability.value == "draining":
        for left in _left(reply):
            console.line(f"  {left}")
