"""`orca backup`: create, inspect and restore encrypted backups of cluster state and volumes."""

from typing import TYPE_CHECKING, Any, Final

from orca.cli.arguments.drill_options import RESTIC_OPTION
from orca.cli.arguments.name_completion import complete_member, complete_service
from orca.cli.arguments.time_option import HOURS, BackupSelector
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
    from contextlib import AbstractAsyncContextManager

    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.model.backups.views import BackupContents, VolumeContents, VolumeRestored
    from orca.model.ids import ProjectName

TIMEOUT_S: Final = 300.0
"""Timeout for the first byte. The node may have to fetch modules from its peers."""
_KEY_FILE: Final = option(
    "--recovery-key-file", metavar="FILE", help="File with the recovery key (default: $ORCA_RECOVERY_KEY, or prompt)."
)
_AT: Final = option(
    "--at",
    type=BackupSelector(),
    default="",
    help="Use this backup, or the last data up to a time (default: the latest backup). A date without a zone is UTC.",
)

backup_command = CommandGroup(
    "backup",
    default="ls",
    more=(
        "All backups are encrypted with the recovery key. `orca backup key --new` creates the key and prints it once; "
        "store it outside the cluster. Restore a project or a volume with `orca restore`, and a whole cluster with "
        "`orca init --restore` or `orca up --restore`."
    ),
)


@backup_command.subcommand(
    "ls", argument("volume", default="", metavar="[VOLUME]"), examples=["orca backup ls", "orca backup ls shop/data"]
)
async def _ls(session: Session, volume: str) -> None:
    """List the backups, or those of one volume in the repository."""
    from orca.cli.data.backups.repository import list_all, list_volume

    await (list_volume(session, volume) if volume else list_all(session))


@backup_command.subcommand(
    "repository",
    argument("url", default="", metavar="[URL|off]"),
    option("--every", "every_hours", type=HOURS, help="Backup interval (default: 24h; 0: never)."),
    option("--verify-every", "verify_every_hours", type=HOURS, help="Verification interval (default: 7d; 0: never)."),
    option("--keep", type=int, metavar="N", help="Keep the last N backups (default: 14)."),
    option("--keep-daily", type=int, metavar="N", help="Also keep one for each of N days (default: 7)."),
    option("--keep-weekly", type=int, metavar="N", help="Also keep one for each of N weeks (default: 4)."),
    option("--exclude", multiple=True, metavar="PATTERN", help="Volumes to leave out (repeatable; '' for none)."),
    option("--no-start", multiple=True, metavar="PATTERN", help="Services that verify must not start (repeatable)."),
    RESTIC_OPTION,
    _KEY_FILE,
    confirm=lambda url, **_: "Stop making backups to the repository?" if url == "off" else "",
    examples=["orca backup repository s3:https://s3.example.com/backups", "orca backup repository --every 6h"],
)
async def _repository(session: Session, url: str, **flags: Any) -> int:
    """Show or set the restic repository.

    URL is s3:..., sftp:... or /PATH. The credentials are read from $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY, or
    $ORCA_SFTP_KEY and $ORCA_SFTP_KNOWN_HOSTS. The same URL keeps its options unless you give others, or '' for none.
    An interval without a unit is in hours. `off` deletes no backup.
    """
    from orca.cli.data.backups.repository import configure

    return await configure(session, url, flags)


@backup_command.subcommand("now", examples=["orca backup now"])
async def _now(session: Session) -> int:
    """Back up the state, volumes and built images to the repository.

    Exits with 1 if the backup is incomplete.
    """
    from orca.cli.data.backups.repository import back_up

    return await back_up(session)


@backup_command.subcommand(
    "verify",
    argument("service", default="", metavar="[SERVICE]", shell_complete=complete_service),
    _AT,
    examples=["orca backup verify", "orca backup verify shop/db --at 6h"],
)
async def _verify(session: Session, service: str, at: str) -> int:
    """Start the services in isolation, on copies from a backup."""
    from orca.cli.data.backups.repository import verify

    return await verify(session, service, at)


def _restore_question(first: str, second: str, volume: str, overwrite: bool, is_cancelled: bool, **_: Any) -> str:
    if is_cancelled:
        return "Give up the rest of the cluster's restore?"
    target = (first or volume) if volume else second
    if not overwrite:
        return ""
    caution = "Unlike `orca restore`, this cannot be undone." if volume else "This cannot be undone."
    return f"{caution} Replace the files of {target or f'the volume that {first} was made from'}?"


@backup_command.subcommand(
    "restore",
    argument("first", default="", metavar="[FILE]"),
    argument("second", default="", metavar="[INTO]"),
    option("--volume", default="", metavar="[PROJECT/]NAME", help="Take this volume from the repository, not a FILE."),
    _AT,
    option("--copy", default="", metavar="COPY", help="Which replica's data, as `orca backup ls VOLUME` shows it."),
    option(
        "--on",
        "on_node",
        metavar="NODE",
        shell_complete=complete_member,
        help="Node to use; any node can restore a lost volume.",
    ),
    option("--overwrite", is_flag=True, help="Replace the volume's existing files."),
    option("--cancel", "is_cancelled", is_flag=True, help="Give up the rest of a restore of the cluster."),
    _KEY_FILE,
    confirm=_restore_question,
    examples=[
        "orca backup restore --volume shop/data --at 6h --overwrite",
        "orca backup restore --volume shop/data staging/data",
        "orca backup restore data.age shop/data",
    ],
)
async def _restore(session: Session, first: str, second: str, **flags: Any) -> None:
    """Restore an unused volume from the repository or from a file.

    To go back in time, use `orca restore PROJECT/NAME`, which stops and starts the services and can be undone. This
    command cannot be undone. It is for a FILE, another volume or another node. INTO is the volume to write, as
    [PROJECT/]NAME. It defaults to the volume that was backed up.
    """
    from orca.errors import InvalidRequestError

    if first and not (flags["at"] or flags["copy"] or flags["volume"] or flags["is_cancelled"]):
        await _restore_volume(session, first, second, flags=flags)
        return
    from orca.cli.data.backups.repository import cancel_restore, restore_volume

    if flags["is_cancelled"] and not (first or second or flags["volume"]):
        await cancel_restore(session)
    elif flags["volume"] and not (second or flags["is_cancelled"]):
        await restore_volume(session, first, flags)
    else:
        raise InvalidRequestError(
            "expected `restore --volume NAME [INTO]`, `restore FILE [INTO]` or `restore --cancel`",
            hint="orca backup restore --help",
        )


@backup_command.subcommand(
    "create", argument("file", default="", metavar="[FILE]"), examples=["orca backup create cluster.age"]
)
async def _create(session: Session, file: str) -> None:
    """Write only the cluster state to a file.

    FILE must not exist; - is standard output.
    """
    await _write(session, file, "orca", TIMEOUT_S, lambda client: client.about_backups.create())


@backup_command.subcommand(
    "volume",
    argument("volume", metavar="[PROJECT/]NAME"),
    argument("file", default="", metavar="[FILE]"),
    option("--on", "on_node", metavar="NODE", shell_complete=complete_member, help="Node whose copy to read."),
    option("--before", metavar="COMMAND", help="Shell command to run first in a replica that mounts the volume."),
    option("--live", "is_live", is_flag=True, help="Accept files that change while they are read."),
    examples=["orca backup volume shop/data data.age"],
)
async def _volume(session: Session, volume: str, file: str, **flags: Any) -> None:
    """Write the contents of one volume to a file.

    FILE must not exist; - is standard output.
    """
    await _save_volume(session, volume, file, flags=flags)


@backup_command.subcommand(
    "inspect", argument("file"), _KEY_FILE, examples=["orca backup inspect cluster.age --recovery-key-file key.txt"]
)
async def _inspect_file(session: Session, file: str, recovery_key_file: str | None) -> None:
    """Verify a backup file and show its contents."""
    await _inspect(session.console, file, recovery_key_file)


@backup_command.subcommand(
    "key",
    argument("recipient", default="", metavar="[AGE1...]"),
    option("--new", "is_new", is_flag=True, help="Generate a new key. Older backups still need the old key."),
    _KEY_FILE,
    examples=["orca backup key --new"],
)
async def _show_or_set_key(session: Session, recipient: str, is_new: bool, recovery_key_file: str | None) -> None:
    """Show or set the public key that backups are encrypted to."""
    from orca.errors import InvalidRequestError

    if is_new and recipient:
        raise InvalidRequestError("--new generates a key and cannot be combined with a key argument")
    await _key(session, recipient, recovery_key_file, is_new=is_new)


async def _key(session: Session, recipient: str, key_file: str | None, *, is_new: bool) -> None:
    """Show or change the recipient that backups are encrypted to."""
    from msgspec.structs import replace

    from orca.errors import NotFoundError

    console, secret = session.console, ""
    if is_new:
        from orca.backups.recovery_key import make_recovery_key

        secret, recipient = make_recovery_key()
    async with session.client() as client:
        reply = await client.about_backups.list()
        if recipient and reply.repository is not None:
            from orca.cli.data.backups.repository import change_key

            await change_key(session, secret, recipient, key_file)
            reply = replace(reply, recipient=recipient)
        elif recipient:
            reply = await client.about_backups.use_key(recipient)
    if console.as_json:
        console.data({"recipient": reply.recipient, "key": secret} if secret else reply)
        return
    if not reply.recipient:
        raise NotFoundError("this cluster has no recovery key yet", hint="create one with `orca backup key --new`")
    if secret:
        console.line(secret)
        console.note("This key decrypts all future backups and will not be shown again. Store it outside the cluster.")
    else:
        console.line(f"backups are encrypted to {reply.recipient}")


async def _save_volume(session: Session, volume: str, name: str = "", *, flags: dict[str, Any]) -> None:
    from orca.cli.output.text_layout import clean
    from orca.client.volumes import TRANSFER_TIMEOUT_S

    project, volume = _split(volume)

    def warn(omissions: Sequence[str]) -> None:
        for omission in omissions:
            session.console.note(clean(f"not in the backup: {omission}"))

    await _write(
        *(session, name, volume, TRANSFER_TIMEOUT_S),
        lambda client: client.about_volumes.save(
            project,
            volume,
            on=flags["on_node"],
            is_live=flags["is_live"],
            before=flags["before"] or "",
            report_omissions=warn,
        ),
    )


def _split(volume: str) -> tuple[ProjectName, str]:
    from orca.model.ids import DEFAULT_PROJECT, ProjectName

    project, slash, name = volume.rpartition("/")
    return ProjectName(project) if slash else DEFAULT_PROJECT, name


async def _write(
    session: Session,
    name: str,
    subject: str,
    timeout_s: float,
    make: Callable[[NodeClient], AbstractAsyncContextManager[AsyncIterator[bytes]]],
) -> None:
    """Write the stream from `make` to the new file `name`. An empty `name` is derived from `subject`."""
    from datetime import UTC, datetime
    from pathlib import Path

    import trio

    from orca.client.backups import write_atomically
    from orca.errors import ConflictError
    from orca.model.units import format_bytes

    console = session.console
    path = Path(name or f"{subject}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}.age")
    if name != "-" and await trio.Path(path).exists():
        raise ConflictError(f"{path} already exists; nothing was written")
    async with (
        session.client(timeout_s=timeout_s) as client,
        make(client) as pieces,
    ):
        if name == "-":
            await _write_out(pieces)
            return
        size = await write_atomically(path, pieces)
    if console.as_json:
        console.data({"file": str(path), "bytes": size})
    else:
        console.line(f"{path}: {format_bytes(size)}", "green")


async def _restore_volume(session: Session, file: str, volume: str = "", *, flags: dict[str, Any]) -> None:
    """Restore a volume. Verify the whole file first, so that a corrupt backup changes nothing."""
    from contextlib import aclosing, closing
    from pathlib import Path

    import trio

    from orca.backups.volumes import packed_files, read_volume
    from orca.cli.arguments.recovery_key_input import read_recovery_key
    from orca.cli.data.backups.repository_output import print_omissions
    from orca.client.volumes import TRANSFER_TIMEOUT_S
    from orca.errors import NotFoundError

    console = session.console
    key = await trio.to_thread.run_sync(read_recovery_key, console, flags["recovery_key_file"], abandon_on_cancel=True)
    about = await trio.to_thread.run_sync(read_volume, Path(file), key)
    project, name = _split(volume or about.volume)

    async def read() -> AsyncGenerator[bytes]:
        with closing(packed_files(Path(file), key)) as found:
            while piece := await trio.to_thread.run_sync(next, found, b""):
                yield piece

    async def restore(create: str | None) -> VolumeRestored:
        async with (
            session.client(timeout_s=TRANSFER_TIMEOUT_S) as client,
            aclosing(read()) as pieces,
        ):
            return await client.about_volumes.restore(
                project, name, pieces, on=flags["on_node"], overwrite=flags["overwrite"], create=create
            )

    try:
        reply = await restore(None)  # an existing volume is restored where it is
    except NotFoundError:
        if f"{project}/{name}" != about.volume:  # the name may be mistyped
            raise
        reply = await restore(about.storage or "unknown")
    if console.as_json:
        console.data(reply)
    else:
        console.line(f"restored {about.files} files from {file} to {reply.volume}", "green")
        print_omissions(console, reply.volume, about.omissions)


async def _write_out(pieces: AsyncIterator[bytes]) -> None:
    import sys

    import trio

    async for piece in pieces:
        await trio.to_thread.run_sync(sys.stdout.buffer.write, piece)


async def _inspect(console: Console, name: str, key_file: str | None) -> None:
    from pathlib import Path

    import trio

    from orca.backups.archive import read_backup
    from orca.backups.volumes import is_of_volume, read_volume
    from orca.cli.arguments.recovery_key_input import read_recovery_key

    key = await trio.to_thread.run_sync(read_recovery_key, console, key_file, abandon_on_cancel=True)
    if await trio.to_thread.run_sync(is_of_volume, Path(name), key):
        _show_volume(await trio.to_thread.run_sync(read_volume, Path(name), key), console)
        return
    backup = await trio.to_thread.run_sync(read_backup, Path(name), key)
    if console.as_json:
        console.data(backup.about)
    else:
        _show(backup.about, console)


def _show_volume(about: VolumeContents, console: Console) -> None:
    from datetime import UTC, datetime

    from orca.cli.data.backups.repository_output import print_omissions
    from orca.cli.output.text_layout import clean
    from orca.model.units import format_bytes

    if console.as_json:
        console.data(about)
        return
    made = datetime.fromtimestamp(about.made_at_ms / 1000, UTC)
    console.line(
        f"verified: volume {clean(about.volume)} from node {clean(about.node)} at {made:%Y-%m-%d %H:%M:%S} UTC", "green"
    )
    console.line(f"{about.files} files, {format_bytes(about.size_bytes)}")
    print_omissions(console, about.volume, about.omissions)


def _show(about: BackupContents, console: Console) -> None:
    """Print a cluster backup's origin, services, secrets and nodes."""
    from datetime import UTC, datetime

    from orca.cli.output.text_layout import Column, clean
    from orca.model.ids import display_name

    made = datetime.fromtimestamp(about.made_at_ms / 1000, UTC)
    title = f"{clean(about.cluster_name)} ({about.cluster})" if about.cluster_name else str(about.cluster)
    console.line(f"verified: cluster {title} from node {clean(about.node)} at {made:%Y-%m-%d %H:%M:%S} UTC", "green")
    console.line(f"release {clean(about.release)}, schema {about.schema}, log index {about.index}", "dim")
    if not about.is_confirmed:
        console.line("taken without a quorum: other nodes may have had newer changes", "yellow")
    columns = (
        Column("SERVICE", shrinks_to=16),
        Column("REVISION", is_number=True),
        Column("REPLICAS", is_number=True),
        Column("SOURCE", shrinks_to=16),
        Column("VOLUMES (EXCLUDED)", shrinks_to=10),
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
        console.line(
            f"{len(about.missing)} modules or files are missing (no reachable node had them); redeploy them", "red"
        )
