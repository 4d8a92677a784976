"""The actions of `orca backup` that use the repository."""

import math
import time
from typing import Any, Final

import trio
from msgspec.structs import asdict, replace

from orca.backups.recovery_key import recipient_of, repository_access, repository_password
from orca.backups.repository_address import parse_repository
from orca.cli.arguments.recovery_key_input import read_recovery_key
from orca.cli.data.backups import repository_output as output
from orca.cli.parser_and_dispatch import Session
from orca.client.backup_repository import WORK_TIMEOUT_S
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.messages.times import format_end
from orca.model.backups.repository import (
    RepositoryKeyRequest,
    RepositoryRequest,
    StoredBackupsReply,
    VerifyRequest,
    VolumeRestoreRequest,
)
from orca.model.ids import DEFAULT_PROJECT
from orca.model.units import format_bytes

_NUMBERS: Final = ("every_hours", "verify_every_hours", "keep", "keep_daily", "keep_weekly")


async def _read_key(session: Session, key_file: str | None) -> str:
    return await trio.to_thread.run_sync(read_recovery_key, session.console, key_file, abandon_on_cancel=True)


async def configure(session: Session, url: str, flags: dict[str, Any]) -> int:
    """Show, set, change or remove the repository."""
    console = session.console
    changes = {name: flags[name] for name in _NUMBERS if flags[name] is not None}
    if not all(map(math.isfinite, changes.values())):
        raise InvalidRequestError("an interval must be a number of hours")
    changes |= {name: tuple(filter(None, flags[name])) for name in ("exclude", "no_start") if flags[name]}
    if url == "off" and changes:
        raise InvalidRequestError("`orca backup repository off` takes no settings")
    if flags["restic_options"] and url in {"", "off"}:
        raise InvalidRequestError("--option needs the repository's URL", hint="repeat the URL, with its credentials")
    async with session.client(timeout_s=WORK_TIMEOUT_S) as client:
        calls = client.about_backups.repository
        if url not in {"", "off"}:
            parse_repository(url)
            if not (await client.about_backups.list()).recipient:
                raise ConflictError("a repository needs a recovery key", hint="create one with `orca backup key --new`")
            key = await _read_key(session, flags["recovery_key_file"])
            changes["access"] = repository_access(url, key, console.environ, flags["restic_options"])
        if changes:
            reply = await calls.configure(RepositoryRequest(**changes))
        else:
            reply = await (calls.remove() if url else calls.show())
    if console.as_json:
        console.data(reply)
    elif reply.repository is None:
        console.line("the cluster has no backup repository" + "; the backups in it were not deleted" * bool(url))
    else:
        output.print_repository(console, reply.repository)
    return 0


async def change_key(session: Session, secret: str, recipient: str, key_file: str | None) -> None:
    """Replace the recovery key. The repository's password is derived from its secret part."""
    secret = secret or await _read_key(session, key_file)
    if recipient_of(secret) != recipient:
        raise InvalidRequestError(
            f"the repository needs the secret key of {recipient[:80]}; pass it with --recovery-key-file"
        )
    async with session.client(timeout_s=WORK_TIMEOUT_S) as client:
        await client.about_backups.repository.change_key(
            RepositoryKeyRequest(recipient=recipient, password=repository_password(secret))
        )
    session.console.note(
        "Keep the old key for older backups. `orca backup now` makes the first that the new key restores."
    )


async def list_backups(session: Session, volume: str = "") -> StoredBackupsReply:
    """Return the backups in the repository, or only those of one volume."""
    async with session.client(timeout_s=WORK_TIMEOUT_S) as client:
        reply = await client.about_backups.repository.backups()
    if not volume:
        return reply
    name = volume if "/" in volume else f"{DEFAULT_PROJECT}/{volume}"
    found = [replace(one, parts=tuple(part for part in one.parts if part.name == name)) for one in reply.backups]
    if not any(one.parts for one in found):
        names = sorted({part.name for one in reply.backups for part in one.parts if part.kind == "volume"})
        raise NotFoundError(f"the repository has no backup of {name}; it has: {', '.join(names) or 'no volumes'}")
    return StoredBackupsReply(
        backups=tuple(one for one in found if one.parts),
        periods=tuple(period for period in reply.periods if period.volume == name),
        wal_problems={one: reason for one, reason in reply.wal_problems.items() if one == name},
        unread_snapshots=reply.unread_snapshots,
    )


async def list_all(session: Session) -> None:
    """List the backups of every destination. The status comes first, because the repository may be unreachable."""
    async with session.client() as client:
        reply = await client.about_backups.list()
    if session.console.as_json:
        stored = {} if reply.repository is None else asdict(await list_backups(session))
        stored = {"stored" if name == "backups" else name: value for name, value in stored.items()}
        session.console.data(asdict(reply) | stored)
        return
    output.print_status(session.console, reply)
    if reply.repository is not None:
        listed = await list_backups(session)
        output.print_backups(session.console, listed.backups)
        output.print_periods(session.console, listed)
        output.print_advice(session.console, listed.backups, "PROJECT[/VOLUME]", time.time())


async def list_volume(session: Session, volume: str) -> int:
    """List the backups of one volume."""
    reply = await list_backups(session, volume)
    if session.console.as_json:
        session.console.data(reply)
    else:
        output.print_parts(session.console, reply.backups)
        output.print_periods(session.console, reply)
        output.print_advice(session.console, reply.backups, reply.backups[0].parts[0].name, time.time())
    return 0


async def back_up(session: Session) -> int:
    """Make a backup. An incomplete one is a failure."""
    console = session.console
    async with session.client(timeout_s=WORK_TIMEOUT_S) as client:
        reply = await client.about_backups.repository.back_up()
    made, view = reply.made, reply.repository
    if made is None or view is None:
        raise ConflictError("the backup repository was removed meanwhile")
    if console.as_json:
        console.data(reply)
    else:
        output.print_parts(console, [made])
        output.print_problems(console, view)
        outcome, style = ("complete", "green") if made.is_complete else ("incomplete", "red")
        console.line(
            f"backup {made.id} is {outcome}: {format_bytes(made.added_bytes)} of new data in {view.url}", style
        )
    return 0 if made.is_complete else 1


async def verify(session: Session, service: str, at: str) -> int:
    """Verify a backup."""
    async with session.client(timeout_s=WORK_TIMEOUT_S) as client:
        reply = await client.about_backups.repository.verify(VerifyRequest(service=service, at=at))
    if session.console.as_json:
        session.console.data(reply)
    else:
        output.print_verifications(session.console, reply.verifications)
    return 1 if any(one.failure for one in reply.verifications) else 0


async def restore_volume(session: Session, into: str, flags: dict[str, Any]) -> int:
    """Restore one volume."""
    request = VolumeRestoreRequest(
        volume=flags["volume"],
        at=flags["at"] or "",
        copy=flags["copy"] or "",
        into=into,
        on=flags["on_node"],
        overwrite=flags["overwrite"],
    )
    async with session.client(timeout_s=WORK_TIMEOUT_S) as client:
        reply = await client.about_backups.repository.restore_volume(request)
    if session.console.as_json:
        session.console.data(reply)
    else:
        session.console.line(f"restored {reply.volume} as of {format_end(reply.made_at_ms or 0)}", "green")
        output.print_omissions(session.console, reply.volume, reply.omissions)
        if not into and request.overwrite:
            session.console.note(f"next time, `orca restore {reply.volume} --at TIME|ID` does this and can be undone")
    return 0


async def cancel_restore(session: Session) -> int:
    """Give up what is left of a restore of the cluster."""
    async with session.client() as client:
        reply = await client.about_backups.repository.cancel_restore()
    if session.console.as_json:
        session.console.data(reply)
    else:
        session.console.line("restore cancelled; `orca status` shows the services that still lack their data")
    return 0
