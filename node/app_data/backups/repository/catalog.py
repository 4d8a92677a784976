"""Read backups from the tags of restic's snapshots, and select one by ID or time. Never blocks."""

import math
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Final
from urllib.parse import parse_qsl, urlencode

import msgspec
from msgspec.structs import replace

from node.app_data.backups.repository.wal_positions import Mark
from orca.errors import ConflictError, NotAvailableError, NotFoundError
from orca.messages.times import format_end, format_time
from orca.model.units import WallMs

VOLUME, IMAGE = "volume", "image"
STATE_FILE: Final = "cluster.age"


class ResticSnapshot(msgspec.Struct, frozen=True):
    """An entry of `restic snapshots`. `time` is when restic began it."""

    id: str
    time: datetime
    tags: tuple[str, ...] | None = None


class Origin(msgspec.Struct, frozen=True, kw_only=True):
    """The writer of a snapshot (see `RepositoryRecord.since_ms`). Unlike restic's ID, `id` survives `restic copy`."""

    id: str
    cluster: str
    since_ms: int
    at_ms: WallMs

    @property
    def writer(self) -> tuple[str, int]:
        """Differs between any two clusters, even if one was restored from the other."""
        return self.cluster, self.since_ms


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """One copy of a volume, or an image, whose `name` is its digest and `copy` its name. See `VolumeReader`.

    Its reading began at `at_ms`, and it holds nothing that was written after `until_ms`. `omitted` has a line for each
    kind of the application's data that it lacks.
    """

    id: str
    kind: str
    name: str
    at_ms: WallMs
    copy: str = ""
    size_bytes: int = 0
    files: int = 0
    method: str = ""
    storage: str = ""
    served_by: str = ""
    until_ms: WallMs = WallMs(0)
    pause_ms: int = 0
    omitted: str = ""

    @property
    def omissions(self) -> tuple[str, ...]:
        """The lines of `omitted`."""
        return tuple(self.omitted.splitlines())


class Manifest(Origin, frozen=True, kw_only=True):
    """A backup. It `is_complete` if nothing that it should cover failed."""

    recipient: str
    is_complete: bool
    added_bytes: int = 0
    parts: tuple[Part, ...] = ()

    def until_ms(self, volume: str = "") -> WallMs:
        """Return the time after which nothing is in the backup, or in its copies of `volume` if it has any."""
        volumes = [part for part in self.parts if part.kind == VOLUME]
        named = [part.until_ms for part in volumes if part.name == volume]
        return max(named or [self.at_ms, *(part.until_ms for part in volumes)])

    def volume(self, name: str, copy: str) -> Part | None:
        """Return the part with this copy of a volume."""
        return next((one for one in self.parts if (one.kind, one.name, one.copy) == (VOLUME, name, copy)), None)


class Base(Part, frozen=True, kw_only=True):
    """A base backup that began after the LSN `start` of a history, and ended before `end`."""

    start: int
    end: int = 0


class _BundleHead(Origin, frozen=True, kw_only=True):
    volume: str
    copy: str
    start: int
    parent: str = ""


class Bundle(_BundleHead, frozen=True, kw_only=True):
    """The WAL of one copy of a volume from the LSN `start`, at `at_ms`, to `mark`. It goes on from `parent`'s."""

    mark: Mark
    parts: tuple[Base, ...] = ()


def bundle_tags(bundle: Bundle) -> list[str]:
    """Return the tags of a bundle's snapshot."""
    bases = (_tag("orca-base", base) for base in bundle.parts)
    return [f"wal:{bundle.volume}", _tag("orca-wal", bundle), _tag("orca-mark", bundle.mark), *bases]


def part_tags(origin: Origin, name: str) -> list[str]:
    """Return the tags of a part. The name is for people who use restic directly."""
    return [name, _tag("orca-part", origin)]


def backup_tags(backup: Manifest) -> list[str]:
    """Return the tags of the snapshot that commits `backup`."""
    return [_tag("orca-backup", backup), *(_tag("orca-has", one) for one in backup.parts)]


def _tag(label: str, value: msgspec.Struct) -> str:
    own = msgspec.structs.asdict(value).items()
    fields = {name: one for name, one in own if name not in {"parts", "mark"} and one != ""}
    return f"{label}?{urlencode(fields, safe='/:@')}"


def _read[T](snapshot: ResticSnapshot, label: str, kind: type[T]) -> Iterator[T]:
    for tag in snapshot.tags or ():
        if tag.startswith(f"{label}?"):
            try:
                yield msgspec.convert(dict(parse_qsl(tag.partition("?")[2])), kind, strict=False)
            except msgspec.ValidationError as error:  # ignoring it would let retention delete its parts
                raise NotAvailableError(
                    f"cannot read the tags of restic snapshot {snapshot.id[:8]}: {error}"
                ) from error


class Catalog:
    """`backups` are newest first, without parts that someone deleted. `snapshots` maps Orca's IDs to restic's.

    `unread` has restic's IDs of the snapshots that exist but could not be read. They may be of any kind and age.
    """

    def __init__(self, listed: Sequence[ResticSnapshot], unread: Sequence[str] = ()) -> None:
        self.unread = tuple(unread)
        self._lacking_parts: set[str] = set()
        uploads = [(origin, one.id) for one in listed for origin in _read(one, "orca-part", Origin)]
        self.uploads = [origin for origin, _ in uploads]
        self.snapshots = {origin.id: snapshot for origin, snapshot in uploads}
        self.backups: list[Manifest] = []
        committed_at_ms: dict[str, WallMs] = {}
        for one in sorted(listed, key=lambda snapshot: snapshot.time):
            for backup in _read(one, "orca-backup", Manifest):
                # Release 0.2.0 recorded only when a part began. It had ended before a backup first named it.
                time_ms = WallMs(math.ceil(one.time.timestamp() * 1000))
                named = tuple(
                    replace(
                        part, until_ms=part.until_ms or committed_at_ms.setdefault(part.id, max(time_ms, part.at_ms))
                    )
                    for part in _read(one, "orca-has", Part)
                )
                parts = tuple(part for part in named if part.id in self.snapshots)
                if parts != named:
                    self._lacking_parts.add(backup.id)
                self.backups.append(replace(backup, parts=parts, is_complete=backup.is_complete and parts == named))
                self.snapshots[backup.id] = one.id
        self.backups.sort(key=lambda one: -one.at_ms)
        versions = [
            (Bundle(**msgspec.structs.asdict(head), mark=mark, parts=tuple(_read(one, "orca-base", Base))), one.id)
            for one in listed
            for head, mark in zip(_read(one, "orca-wal", _BundleHead), _read(one, "orca-mark", Mark), strict=False)
        ]
        self._versions = sorted(versions, key=lambda pair: pair[0].mark.end)
        self.bundles = {bundle.id: bundle for bundle, _ in self._versions}
        self.snapshots |= {bundle.id: snapshot for bundle, snapshot in self._versions}

    def require_complete(self, at: str = "") -> None:
        """Raise NotAvailableError if a snapshot is unread, unless `at` is the ID of a backup that has all its parts.

        Otherwise a restore to a time, or of the latest backup, would silently take older data.
        """
        is_named = self.find(at) is not None and at not in self._lacking_parts
        if self.unread and not is_named:
            raise NotAvailableError(
                f"restic cannot read {len(self.unread)} of the repository's files, such as snapshots/{self.unread[0]}",
                hint="try again, or name a complete backup by its ID; if the file is damaged for good, moving it out "
                "of the repository gives up the backup or WAL that it describes",
            )

    def superseded(self, writer: tuple[str, int]) -> list[str]:
        """Return the snapshots of `writer`'s bundles that a later one includes."""
        own = ((bundle.id, snapshot) for bundle, snapshot in self._versions if bundle.writer == writer)
        return [snapshot for bundle, snapshot in own if snapshot != self.snapshots[bundle]]

    def find(self, backup: str) -> Manifest | None:
        """Return the backup with this ID."""
        return next((one for one in self.backups if one.id == backup), None)

    def time_ms(self, at: str) -> float | None:
        """Return the time that `at` names; None if it is empty or a backup's ID. Raises NotFoundError."""
        return None if not at or self.find(at) is not None else _milliseconds(at)

    def select(self, at: str, writer: tuple[str, int] | None = None, volume: str = "") -> Manifest:
        """Return the backup with the ID `at`, or the last one with nothing from after that time.

        Only `volume` counts for that, if one is given. The backups of `writer` are preferred.
        Raises NotFoundError, or ConflictError if that could mean the backups of several clusters. Also raises like
        `require_complete`.
        """
        self.require_complete(at)
        if (named := self.find(at)) is not None:
            return named
        found = [one for one in self.backups if not at or one.until_ms(volume) <= _milliseconds(at)]
        if writer is not None:
            earlier = [one for one in found if one.cluster == writer[0] and one.at_ms < writer[1]]
            found = [one for one in found if one.writer == writer] or earlier
        if not found:
            what = f"without data from after {at}" if at else "of this cluster" if self.backups else "yet"
            raise NotFoundError(f"the repository has no backup {what}", hint="see `orca backup ls`")
        newest = found[0]
        # A cluster that went on after a copy of it was restored, as in a drill, is as likely to be meant.
        rivals = [one for one in found if one.cluster != newest.cluster or one.since_ms < newest.since_ms < one.at_ms]
        if rivals:
            raise ConflictError(
                f"several clusters write to the repository; their latest backups are {_latest([newest, *rivals])}",
                hint="choose one with --at ID",
            )
        return newest


def _latest(backups: Sequence[Manifest]) -> str:
    return ", ".join(
        f"{one.id} ({format_end(one.until_ms())}, cluster {one.cluster}, writing since {format_time(one.since_ms)})"
        for one in {one.writer: one for one in reversed(backups)}.values()
    )


def _milliseconds(text: str) -> float:
    """A date means its end, and a time without a zone is in UTC, as in the listing."""
    whole = f"{text}T23:59:59.999" if len(text) <= len("2026-01-31") else text
    try:
        time = datetime.fromisoformat(whole if "-" in text else "")  # an ID could pass for the compact form
    except ValueError:
        raise NotFoundError(
            f"{text[:80]!r} is neither the ID of a backup nor a time such as 2026-01-31T14:00Z",
            hint="see `orca backup ls`",
        ) from None
    return (time if time.tzinfo else time.replace(tzinfo=UTC)).timestamp() * 1000
