"""`orca lock`: list, acquire and release deploy locks."""

from typing import TYPE_CHECKING, Final

from orca.cli.arguments.name_completion import complete_project
from orca.cli.arguments.time_option import Duration
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.deploys.locks import LocksReply
    from orca.model.ids import ProjectName

_PROJECTS: Final = argument("names", nargs=-1, metavar="[PROJECT...]", shell_complete=complete_project)

lock_command = CommandGroup(
    "lock",
    default="ls",
    more=(
        "While a project is locked, only `orca deploy --lock-id ID` can deploy to it; rollback, stop and scale still "
        "work. `orca deploy --lock` holds a lock for the duration of one deploy."
    ),
)


@lock_command.subcommand("ls", examples=["orca lock ls"])
async def _ls(session: Session) -> None:
    """List the locked projects."""
    async with session.client() as client:
        _show(await client.locks(), session.console)


@lock_command.subcommand(
    "acquire",
    _PROJECTS,
    option("--message", "-m", "note", default="", metavar="TEXT", help="Reason, shown to anyone who is blocked."),
    option("--for", "ttl_s", type=Duration(), help="Expire after this time (default: never)."),
    examples=["orca lock acquire shop --for 2h -m 'database migration'"],
)
async def _acquire(session: Session, names: tuple[str, ...], note: str, ttl_s: float | None) -> None:
    """Lock projects against deploys.

    PROJECT defaults to "default".
    """
    from orca.model.deploys.locks import LockRequest

    console, projects = session.console, _projects(names)
    async with session.client() as client:
        reply = await client.acquire_lock(LockRequest(projects=projects, note=note, ttl_s=ttl_s))
    console.result(reply, f"{', '.join(projects)}: deploys are locked")
    if not console.as_json:
        console.line(f"deploy with: orca deploy --lock-id {reply.locks[0].id} PATH")


@lock_command.subcommand("release", _PROJECTS, examples=["orca lock release shop"])
async def _release(session: Session, names: tuple[str, ...]) -> None:
    """Unlock projects.

    PROJECT defaults to "default". Anyone who may deploy can release a lock; the audit log records who did.
    """
    from msgspec.structs import replace

    projects = _projects(names)
    async with session.client() as client:
        replies = [await client.release_lock(project) for project in projects]
    locks = tuple(lock for reply in replies for lock in reply.locks)
    session.console.result(replace(replies[-1], locks=locks), f"{', '.join(projects)}: deploys are unlocked")


def _projects(names: tuple[str, ...]) -> tuple[ProjectName, ...]:
    from orca.model.ids import DEFAULT_PROJECT, ProjectName

    return tuple(ProjectName(name) for name in names) or (DEFAULT_PROJECT,)


def _show(reply: LocksReply, console: Console) -> None:
    """Print the lock table."""
    from orca.cli.cluster.nodes_and_gossip import format_span
    from orca.cli.output.text_layout import Column, clean

    if console.as_json:
        console.data(reply)
        return
    if not reply.locks:
        console.line("no project is locked", "dim")
        return
    now_ms = reply.observation.at_ms
    columns = (
        Column("PROJECT", shrinks_to=10),
        Column("HOLDER", shrinks_to=10),
        Column("SINCE", is_number=True),
        Column("EXPIRES", is_number=True),
        Column("REASON", shrinks_to=10),
    )
    rows = [
        [
            clean(one.project),
            clean(one.holder),
            f"{format_span(max(0, now_ms - one.since_ms))} ago",
            "never" if one.expires_at_ms is None else f"in {format_span(max(0, one.expires_at_ms - now_ms))}",
            clean(one.note),
        ]
        for one in reply.locks
    ]
    console.table(columns, rows)
