"""Move the `previous-logs` directory of earlier releases into the archive.

It has a JSON Lines file for each replaced replica, whose first line describes the replica.
"""

import contextlib
from pathlib import Path

import msgspec

from node.runtime.log_files import Lines
from node.workloads.log_archive.blocks import Batch, Block, Cursor, Gap, Loss, pack
from node.workloads.log_archive.segments import Origin
from node.workloads.log_archive.store import DIRECTORY_NAME, LogStore
from orca.config import NodeConfig
from orca.errors import UNREADABLE
from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.spec.service import RuntimeKind
from orca.timing.clock_rng_ids import Clock


class _Header(msgspec.Struct):
    allocation: AllocationId
    service: ServiceId
    slot: int
    revision: SpecRevision
    removed_at_ms: int


class _Line(msgspec.Struct):
    at_ms: int
    stream: str
    text: str
    redacted: str | None = None


def archive_previous_logs(data_path: Path, config: NodeConfig, clock: Clock) -> None:
    """Import the directory, if the data directory has one. Blocks."""
    directory = data_path / "previous-logs"
    if directory.exists():
        store = LogStore(data_path / DIRECTORY_NAME, config.logs, clock.wall)
        store.load(is_new_node=False)
        _import_files(directory, store)


def _import_files(directory: Path, store: LogStore) -> None:
    """Import every file, and delete those whose lines are then synced to disk. Blocks."""
    paths = list(directory.glob("*.jsonl"))
    for path in paths:
        with contextlib.suppress(OSError, *UNREADABLE):
            origin, block = _convert(path.read_bytes())
            if store.cursor(origin.allocation) is None:
                store.append(origin, block)
    if paths:
        store.sweep()
    synced = {log[0].origin.allocation for log in store.logs() if log[0].is_sealed}
    with contextlib.suppress(OSError):
        for path in paths:
            if path.stem in synced or path.stat().st_mtime * 1000 < store.ledger.expired_ms:
                path.unlink()
        directory.rmdir()


def _convert(content: bytes) -> tuple[Origin, Block]:
    first, *rest = content.strip().split(b"\n")
    head = msgspec.json.decode(first, type=_Header)
    kept, unreadable = [], 0
    for raw in filter(bytes.strip, rest):
        try:
            kept.append(msgspec.json.decode(raw, type=_Line))
        except UNREADABLE:
            unreadable += 1
    times = [one.at_ms for one in kept]
    lines = Lines(times, bytes(one.stream == "stderr" for one in kept), [one.text for one in kept])
    gaps = (Gap(Loss.DAMAGED, 0, head.removed_at_ms, unreadable),) if unreadable else ()
    # The cursor matters if the upgrade came between storing the log and removing its container.
    cursor = Cursor(times[-1], times.count(times[-1]), is_closed=True) if times else Cursor(is_closed=True)
    redacted = {index: one.redacted for index, one in enumerate(kept) if one.redacted is not None}
    block = pack(Batch(cursor, lines, gaps), redacted, head.removed_at_ms)
    origin = Origin(head.service, head.allocation, head.slot, head.revision, RuntimeKind.DOCKER)
    return origin, msgspec.structs.replace(block, last_ms=max(block.last_ms, head.removed_at_ms))
