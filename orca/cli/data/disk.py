"""`orca disk`: show what uses each node's disk."""

from typing import TYPE_CHECKING

from orca.cli.arguments.name_completion import complete_member
from orca.cli.parser_and_dispatch import Session, argument, subcommand

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.ids import NodeId
    from orca.model.nodes.disk_usage import DiskReply


@subcommand(
    "disk",
    argument("name", metavar="[NODE]", required=False, shell_complete=complete_member),
    more=(
        "Lists the pool's reserve, volumes, history, data that was set aside, images, the build cache and logs, each "
        "with the way to free it. What takes more than a minute to measure is shown as ?. The size of a history is an "
        "estimate, and data that a preview shares with its project counts for both. Exits with code 1 if a node does "
        "not respond."
    ),
    examples=["orca disk", "orca disk n2"],
)
async def disk_command(session: Session, name: str | None) -> int:
    """Show what uses the disk of each node."""
    import trio

    from orca.cli.output.text_layout import clean
    from orca.client.volumes import DISK_TIMEOUT_S
    from orca.errors import NotFoundError, OrcaError

    async with session.client() as client:
        members = (await client.nodes()).members
    wanted = [one for one in members if not one.state.is_for_good and name in {None, one.name, one.id}]
    if not wanted:
        raise NotFoundError(f"no such node {name!r}", hint="see orca nodes")
    replies: list[DiskReply] = []
    failures: dict[str, str] = {}

    async def ask(node_id: NodeId, node_name: str) -> None:
        try:
            async with session.client(timeout_s=DISK_TIMEOUT_S) as client:
                replies.append(await client.about_volumes.disk(node_id))
        except OrcaError as error:
            failures[node_name] = error.message

    async with trio.open_nursery() as nursery:
        for member in wanted:
            if member.id is not None:
                nursery.start_soon(ask, member.id, member.name)

    replies.sort(key=lambda reply: reply.name)
    if session.console.as_json:
        session.console.data({"nodes": replies, "failures": failures})
    else:
        for reply in replies:
            _show(reply, session.console)
        for node_name, failure in sorted(failures.items()):
            session.console.problem(clean(f"cannot measure {node_name}: {failure}"), "red")
    return 1 if failures else 0


def _show(reply: DiskReply, console: Console) -> None:
    from orca.cli.output.text_layout import Column, clean
    from orca.model.units import format_bytes

    used, total = format_bytes(reply.total_bytes - reply.free_bytes), format_bytes(reply.total_bytes)
    listed = format_bytes(sum(one.size_bytes or 0 for one in reply.usage))
    console.line(clean(f"{reply.name}: {used} of {total} in use on the disk of {reply.path}; {listed} listed"), "bold")
    for disk in reply.engine_disks:
        used, total = format_bytes(disk.total_bytes - disk.free_bytes), format_bytes(disk.total_bytes)
        console.line(clean(f"{reply.name}: {used} of {total} in use on the disk of {disk.path}"), "bold")
    rows = [
        (
            clean(f"{one.kind.value} {one.name}".strip()),
            "?" if one.size_bytes is None else format_bytes(one.size_bytes),
            clean(one.to_free),
        )
        for one in reply.usage
    ]
    console.table([Column("WHAT"), Column("SIZE"), Column("TO FREE IT")], rows)
    console.line()
