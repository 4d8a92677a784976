"""The verb `backup`: the cluster's state or a volume in one sealed file, and what is in such a file."""

from typing import TYPE_CHECKING, Any, Final

from orca.cli.program import Session, argument, option, verb

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable
    from contextlib import AbstractAsyncContextManager

    from orca.cli.console import Console
    from orca.client import NodeClient
    from orca.model.backup import BackupContents, BackupsReply, VolumeContents
    from orca.model.ids import ProjectName

TIMEOUT_S: Final = 300.0
"""Until the first byte: the node may have to fetch modules from others."""
_ACTIONS: Final = (
    *("ls", "create [FILE]", "inspect FILE", "key [AGE1...]"),
    *("volume [PROJECT/]NAME [FILE]", "restore FILE [[PROJECT/]NAME]"),
)
_MEANT_FOR: Final = {
    "is_new": ("--new", ("key",)),
    "recovery_key_file": ("--recovery-key-file", ("inspect", "restore")),
    "on_node": ("--on", ("volume", "restore")),
    "is_live": ("--live", ("volume",)),
    "before": ("--before", ("volume",)),
    "overwrite": ("--overwrite", ("restore",)),
}
_MORE: Final = """ls shows the backups that nodes with [backup] in their settings made by themselves. create writes
services with their revisions, secrets, tokens, certificates and all else that the cluster decided into FILE, sealed for
its recovery key; - is standard output. What is in volumes is not in it. key --new makes that key and shows it, once:
keep it away from these computers. inspect reads a whole file and says what is in it. To begin again with it on a new
computer: orca up --restore FILE. volume writes what is in one volume into FILE, sealed likewise; restore puts that back
into it while no copy has it."""


@verb(
    "backup",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option("--new", "is_new", is_flag=True, help="For key: make another one; older backups need the older key."),
    option(
        "--recovery-key-file",
        metavar="FILE",
        help="For inspect and restore: holds the key [$ORCA_RECOVERY_KEY, or asked for].",
    ),
    option("--on", "on_node", metavar="NODE", help="For volume and restore: the node; any, to restore a lost volume."),
    option("--before", metavar="COMMAND", help="For volume: run first, by a shell in a copy that has it."),
    option("--live", "is_live", is_flag=True, help="For volume: although copies may write to it meanwhile."),
    option("--overwrite", is_flag=True, help="For restore: although the files that it has are lost."),
    more=_MORE,
)
async def backup_command(session: Session, words: tuple[str, ...], **flags: Any) -> int:
    """Backups of the cluster's state and of volumes."""
    from orca.errors import InvalidRequestError

    action, *names = words or ("ls",)
    for key, (flag, actions) in _MEANT_FOR.items():
        if flags[key] and action not in actions:
            raise InvalidRequestError(f"{flag} is for orca backup {' and '.join(actions)}")
    if flags["is_new"] and names:
        raise InvalidRequestError("--new makes a key, so none can be given")
    match action:
        case "ls" if not names:
            async with session.client() as client:
                _list(await client.about_backups.list(), session.console)
        case "create" if len(names) < 2:
            await _create(session, names[0] if names else "")
        case "inspect" if len(names) == 1:
            await _inspect(session.console, names[0], flags["recovery_key_file"])
        case "key" if len(names) < 2:
            await _key(session, names[0] if names else "", is_new=flags["is_new"])
        case "volume" if len(names) in (1, 2):
            await _save_volume(session, *names, flags=flags)
        case "restore" if len(names) in (1, 2):
            await _restore_volume(session, *names, flags=flags)
        case _:
            text = " ".join(words)
            raise InvalidRequestError(f"orca backup {text!r} is nothing; there are: {', '.join(_ACTIONS)}")
    return 0


# ---------------------------------------------------------------------------------- the key


async def _key(session: Session, recipient: str, *, is_new: bool) -> None:
    """Show for whom backups are sealed, or change that."""
    from orca.errors import NotFoundError

    console, secret = session.console, ""
    if is_new:
        from orca.backup import make_recovery_key

        secret, recipient = make_recovery_key()
    async with session.client() as client:
        reply = await (client.about_backups.use_key(recipient) if recipient else client.about_backups.list())
    if console.as_json:
        console.data({"recipient": reply.recipient, "key": secret} if secret else reply)
        return
    if not reply.recipient:
        raise NotFoundError("this cluster has no recovery key yet", hint="`orca backup key --new` makes one")
    if secret:
        console.line(secret)
        console.note("This opens every backup from now on, and is shown only here. Keep it away from these computers.")
    else:
        console.line(f"backups are sealed for {reply.recipient}")


# ----------------------------------------------------------------------------------- a file


async def _create(session: Session, name: str) -> None:
    await _write(session, name, "orca", TIMEOUT_S, lambda client: client.about_backups.create())


async def _save_volume(session: Session, volume: str, name: str = "", *, flags: dict[str, Any]) -> None:
    from orca.client.volumes import PATIENCE_S

    project, volume = _split(volume)
    await _write(
        *(session, name, volume, PATIENCE_S),
        lambda client: client.about_volumes.save(
            project, volume, on=flags["on_node"], is_live=flags["is_live"], before=flags["before"] or ""
        ),
    )


def _split(volume: str) -> "tuple[ProjectName, str]":
    from orca.model.ids import DEFAULT_PROJECT, ProjectName

    project, slash, name = volume.rpartition("/")
    return ProjectName(project) if slash else DEFAULT_PROJECT, name


async def _write(
    session: Session,
    name: str,
    subject: str,
    timeout_s: float,
    make: "Callable[[NodeClient], AbstractAsyncContextManager[AsyncIterator[bytes]]]",
) -> None:
    """Write what `make` gives into the file `name`, which is not there yet; into one called after `subject` without."""
    from datetime import UTC, datetime
    from pathlib import Path

    import trio

    from orca.client import discover_node, open_client
    from orca.client.backups import write_whole
    from orca.errors import ConflictError
    from orca.model.units import format_bytes

    console = session.console
    path = Path(name or f"{subject}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}.age")
    if name != "-" and await trio.Path(path).exists():
        raise ConflictError(f"{path} exists already; nothing was written")
    address = discover_node(session.node, console.environ)
    async with (
        open_client(address, timeout_s=timeout_s, credentials=session.credentials()) as client,
        make(client) as pieces,
    ):
        if name == "-":
            await _write_out(pieces)
            return
        size = await write_whole(path, pieces)
    if console.as_json:
        console.data({"file": str(path), "bytes": size})
    else:
        console.line(f"{path}: {format_bytes(size)}", "green")


async def _restore_volume(session: Session, file: str, volume: str = "", *, flags: dict[str, Any]) -> None:
    """Read all of it before the first byte goes into the volume: a damaged file changes nothing."""
    from contextlib import aclosing, closing
    from pathlib import Path

    import trio

    from orca.backup import packed_files, read_volume
    from orca.cli.recovery_key import read_recovery_key
    from orca.client import discover_node, open_client
    from orca.client.volumes import PATIENCE_S

    console = session.console
    key = await trio.to_thread.run_sync(read_recovery_key, console, flags["recovery_key_file"], abandon_on_cancel=True)
    about = await trio.to_thread.run_sync(read_volume, Path(file), key)
    project, name = _split(volume or about.volume)

    async def read() -> "AsyncGenerator[bytes, None]":
        with closing(packed_files(Path(file), key)) as found:
            while piece := await trio.to_thread.run_sync(next, found, b""):
                yield piece

    address = discover_node(session.node, console.environ)
    async with (
        open_client(address, timeout_s=PATIENCE_S, credentials=session.credentials()) as client,
        aclosing(read()) as pieces,
    ):
        reply = await client.about_volumes.restore(
            project, name, pieces, on=flags["on_node"], overwrite=flags["overwrite"]
        )
    if console.as_json:
        console.data(reply)
    else:
        console.line(f"{reply.volume} has the {about.files} files of {file}", "green")


async def _write_out(pieces: "AsyncIterator[bytes]") -> None:
    import sys

    import trio

    async for piece in pieces:
        await trio.to_thread.run_sync(sys.stdout.buffer.write, piece)


def _list(reply: "BackupsReply", console: "Console") -> None:
    """MADE NODE SIZE WHERE of those that the cluster makes by itself, and whether one is missing."""
    from orca.cli.members import span
    from orca.cli.text import Column, clean
    from orca.model.units import format_bytes

    if console.as_json:
        console.data(reply)
        return
    if not reply.recipient:
        console.line("this cluster has no recovery key, so no backup can be made: orca backup key --new", "yellow")
    now_ms = reply.observation.at_ms
    columns = (
        Column("MADE", is_number=True),
        Column("NODE", shrinks_to=10),
        Column("SIZE", is_number=True),
        Column("WHERE", shrinks_to=20),
    )
    rows = [
        [
            f"{span(max(0, now_ms - one.made_at_ms))} ago",
            clean(one.node),
            format_bytes(one.size_bytes),
            clean(one.place),
        ]
        for one in reply.backups
    ]
    if rows:
        console.table(columns, rows)
    if reply.volumes:
        _list_volumes(reply, console)
    if reply.every_s is None:
        console.line("none are made by themselves: a node does it that has [backup] in its settings", "dim")
    else:
        console.line(f"one is made every {span(reply.every_s * 1000)}", "dim")
    if reply.overdue_s:
        console.line(f"the next one has been due for {span(reply.overdue_s * 1000)}", "yellow")
    if reply.failure:
        console.line(f"the last try failed: {clean(reply.failure)}", "red")


def _list_volumes(reply: "BackupsReply", console: "Console") -> None:
    """MADE VOLUME NODE SIZE WHERE of the newest of each, and which are late."""
    from orca.cli.members import span
    from orca.cli.text import Column, clean
    from orca.model.units import format_bytes

    now_ms = reply.observation.at_ms
    columns = (
        Column("MADE", is_number=True),
        Column("VOLUME", shrinks_to=12),
        Column("NODE", shrinks_to=10),
        Column("SIZE", is_number=True),
        Column("WHERE", shrinks_to=20),
    )
    rows = [
        [
            "never" if one.made_at_ms is None else f"{span(max(0, now_ms - one.made_at_ms))} ago",
            clean(one.volume),
            clean(one.node),
            "" if one.made_at_ms is None else format_bytes(one.size_bytes),
            clean(one.place),
        ]
        for one in reply.volumes
    ]
    console.table(columns, rows)
    for one in reply.volumes:
        if one.failure:
            console.line(f"the last try of {clean(one.volume)} failed: {clean(one.failure)}", "red")
        elif one.overdue_s:
            console.line(f"that of {clean(one.volume)} has been due for {span(one.overdue_s * 1000)}", "yellow")


async def _inspect(console: "Console", name: str, key_file: str | None) -> None:
    from pathlib import Path

    import trio

    from orca.backup import is_of_volume, read_backup, read_volume
    from orca.cli.recovery_key import read_recovery_key

    key = await trio.to_thread.run_sync(read_recovery_key, console, key_file, abandon_on_cancel=True)
    if await trio.to_thread.run_sync(is_of_volume, Path(name), key):
        _show_volume(await trio.to_thread.run_sync(read_volume, Path(name), key), console)
        return
    backup = await trio.to_thread.run_sync(read_backup, Path(name), key)
    if console.as_json:
        console.data(backup.about)
    else:
        _show(backup.about, console)


def _show_volume(about: "VolumeContents", console: "Console") -> None:
    from datetime import UTC, datetime

    from orca.cli.text import clean
    from orca.model.units import format_bytes

    if console.as_json:
        console.data(about)
        return
    made = datetime.fromtimestamp(about.made_at_ms / 1000, UTC)
    console.line(
        f"whole: volume {clean(about.volume)} as it was on {clean(about.node)} at {made:%Y-%m-%d %H:%M:%S} UTC", "green"
    )
    console.line(f"{about.files} files, {format_bytes(about.size_bytes)}")


def _show(about: "BackupContents", console: "Console") -> None:
    """Where it is from, then SERVICE REVISION COPIES RUNS VOLUMES, then names."""
    from datetime import UTC, datetime

    from orca.cli.text import Column, clean
    from orca.model.ids import display_name

    made = datetime.fromtimestamp(about.made_at_ms / 1000, UTC)
    title = f"{clean(about.cluster_name)} ({about.cluster})" if about.cluster_name else str(about.cluster)
    console.line(f"whole: cluster {title} as node {clean(about.node)} knew it at {made:%Y-%m-%d %H:%M:%S} UTC", "green")
    console.line(f"release {clean(about.release)}, schema {about.schema}, up to entry {about.index} of the log", "dim")
    if not about.is_confirmed:
        console.line("there was no quorum: other nodes may have known of later changes", "yellow")
    columns = (
        Column("SERVICE", shrinks_to=16),
        Column("REVISION", is_number=True),
        Column("COPIES", is_number=True),
        Column("RUNS", shrinks_to=16),
        Column("VOLUMES, NOT IN IT", shrinks_to=10),
    )
    rows = [
        [
            clean(display_name(one.id)),
            str(one.revision),
            str(one.replicas),
            clean(one.source),
            clean(" ".join(one.volumes)),
        ]
        for one in about.services
    ]
    if rows:
        console.table(columns, rows)
    nodes = [" ".join((one.name, *(f"{key}={value}" for key, value in one.labels.items()))) for one in about.nodes]
    console.line(f"secrets: {clean(', '.join(about.secrets)) or 'none'}")
    console.line(f"nodes: {clean(', '.join(nodes)) or 'none'}")
    if about.missing:
        console.line(f"{len(about.missing)} modules or files were on no node that answered; deploy those again", "red")
