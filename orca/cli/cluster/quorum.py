"""`orca quorum`: inspect and recover the Raft group."""

from typing import TYPE_CHECKING, Any, Final

from orca.cli.cluster.nodes_and_gossip import STATE_STYLES, format_span
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, option, yes_option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.nodes.quorum import QuorumMember, QuorumReply

_ROLE_STYLES: Final = {"leader": "green bold", "voter": "green", "learner": "cyan"}

quorum_command = CommandGroup("quorum", default="status")


@quorum_command.subcommand("status", is_plain=True, examples=["orca quorum status"])
async def _status(session: Session) -> int:
    """Show Raft members, their progress, and why each does or does not vote.

    Exits with 5 if there is no leader.
    """
    return _report(await session.reads().quorum(is_from_leader=True), session.console)


def _report(reply: QuorumReply, console: Console) -> int:
    if console.as_json:
        console.data(reply)
    else:
        show_quorum(reply, console)
    return 0 if reply.leader is not None else 5


@quorum_command.subcommand(
    "recover",
    yes_option(),
    option("--force", "is_forced", is_flag=True, help="Proceed even if other nodes may have a newer log."),
    examples=["orca quorum recover"],
)
async def _recover(session: Session, is_confirmed: bool, is_forced: bool) -> int:
    """Force a new Raft group from the connected node.

    Use it only when a majority of voters is permanently lost; entries that only they had are lost too. Run it on the
    most up-to-date node: it fails if another live node has a newer log or does not respond, or if a quorum still
    exists. A node that returns later saves its old log to a file and follows the new group.
    """
    import sys

    import trio

    from orca.errors import InvalidRequestError

    async with session.client(is_about_node=True) as client:
        if not is_confirmed:
            if not sys.stdin.isatty() or session.console.as_json:
                raise InvalidRequestError("cannot prompt for confirmation; pass --yes to force a new quorum")
            before = await client.quorum()
            show_quorum(before, session.console)
            own = next((one.name for one in before.members if one.id == before.observation.observer), "this node")
            question = (
                f"Force a new quorum from {own} at index {before.commit_index} and discard all other logs? [y/N] "
            )
            answer = await trio.to_thread.run_sync(input, question, abandon_on_cancel=True)
            if answer.strip().lower() not in ("y", "yes"):
                raise InvalidRequestError("aborted; nothing was changed")
        return _report(await client.recover_quorum(force=is_forced), session.console)


def show_quorum(reply: QuorumReply, console: Console) -> None:
    """Print the member table, voters first, and the state of the Raft group."""
    from orca.cli.output.text_layout import Cell, Column, clean

    columns = (
        Column("NODE", shrinks_to=10),
        Column("ROLE"),
        Column("STATE"),
        Column("INDEX", is_number=True),
        Column("LAG", is_number=True),
        Column("SEEN", is_number=True),
        Column("REASON", shrinks_to=12),
    )
    order = {"leader": 0, "voter": 1, "learner": 2, "none": 3}
    rows: list[list[Cell | str]] = [
        [
            clean(member.name) + (" *" if member.id == reply.observation.observer else ""),
            Cell(member.role.value if member.role.value != "none" else "-", _ROLE_STYLES.get(member.role.value, "")),
            _state_cell(member),
            "-" if member.index is None else str(member.index),
            "-" if member.lag is None else str(member.lag),
            "-" if member.contact_age_ms is None else f"{format_span(member.contact_age_ms)} ago",
            clean(member.reason),
        ]
        for member in sorted(reply.members, key=lambda one: (order[one.role.value], one.name))
    ]
    console.table(columns, rows)
    voters = sum(member.role.value in {"leader", "voter"} for member in reply.members)
    console.line(
        f"term {reply.term}, epoch {reply.epoch}, committed {reply.commit_index}, applied here {reply.applied_index}; "
        f"{reply.voters_alive} of {voters} voters alive, {reply.wanted} wanted",
        "dim",
    )
    if reply.last_change:
        console.line(f"last change: {clean(reply.last_change)}", "dim")
    if not reply.has_quorum and voters:
        console.line("no quorum: workloads keep running, but no changes can be made", "red")
    elif reply.leader is None:
        console.line("this node currently knows of no leader", "yellow")


def _state_cell(member: QuorumMember) -> Any:
    from orca.cli.output.text_layout import Cell

    if member.state is None:
        return Cell("unknown", "yellow")
    age = "" if member.state_age_ms is None else f" {format_span(member.state_age_ms)}"
    return Cell(member.state.value + age, STATE_STYLES[member.state.value])
