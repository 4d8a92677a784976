"""`orca lock`: list, acquire and release deploy locks."""

from typing import TYPE_CHECKING, Final

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.time_option import Duration

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.lock_view import LocksReply

_ACTIONS: Final = ("ls", "acquire [PROJECT...]", "release [PROJECT...]")


@subcommand(
    "lock",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option(
        "--message", "-m", "note", default="", metavar="TEXT", help="acquire: reason, shown to anyone who is blocked."
    ),
    option("--for", "ttl_s", type=Duration(), help="acquire: expire after this time (default: never)."),
    more=(
        'PROJECT defaults to "default". While a project is locked, only `orca deploy --lock-id ID` can deploy to '
        "it; rollback, stop and scale still work. `orca deploy --lock` holds a lock for the duration of one deploy. "
        "Anyone who may deploy can release a lock; the audit log records who did."
    ),
)
async def lock_command(session: Session, words: tuple[str, ...], note: str, ttl_s: float | None) -> int:
    """Dispatch an `orca lock` subcommand."""
    import msgspec

    from orca.errors import InvalidRequestError
    from orca.model.ids import DEFAULT_PROJECT, ProjectName
    from orca.model.lock_view import LockRequest

    console = session.console
    action, *names = words or ("ls",)
    projects = tuple(ProjectName(name) for name in names) or (DEFAULT_PROJECT,)
    if action != "acquire" and (note or ttl_s is not None):
        raise InvalidRequestError("--message and --for only apply to orca lock acquire")
    async with session.client() as client:
        match action:
            case "ls" if not names:
                _show(await client.locks(), console)
            case "acquire":
                reply = await client.acquire_lock(LockRequest(projects=projects, note=note, ttl_s=ttl_s))
                if console.as_json:
                    console.data(reply)
                else:
                    console.line(f"{', '.join(projects)}: deploys are locked", "green")
                    console.line(f"deploy with: orca deploy --lock-id {reply.locks[0].id} PATH")
            case "release":
                replies = [await client.release_lock(project) for project in projects]
                if console.as_json:
                    locks = tuple(one for got in replies for one in got.locks)
                    console.data(msgspec.structs.replace(replies[-1], locks=locks))
                else:
                    console.line(f"{', '.join(projects)}: deploys are unlocked", "green")
            case _:
                raise InvalidRequestError(
                    f"invalid arguments {' '.join(words)!r} for orca lock; expected one of: {', '.join(_ACTIONS)}"
                )
    return 0


def _show(reply: "LocksReply", console: "Console") -> None:
    """Print the lock table."""
    from orca.cli.nodes_and_gossip import format_span
    from orca.cli.text_layout import Column, clean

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
