"""Recover a base backup to a time, in a scratch container that has it and its WAL."""

import tarfile
from collections.abc import AsyncGenerator, AsyncIterator
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from node.app_data.backups.postgres_backup import OpenExec, run_script
from node.app_data.backups.repository.wal_positions import Replay
from node.runtime.volume_tar_validation import FILES
from orca.errors import NotAvailableError

_OWN: Final = """
owner=$(stat -c %u:%g "$1/PG_VERSION") && chown "$owner" "$1" && chmod 700 "$1" && echo "$owner"
"""
# DROP DATABASE removes the files before it commits, so a recovery to a time just before it would replay half of it.
# This prints the end of the last transaction up to that time, if such a drop follows it.
_BEFORE_DROP: Final = r"""
function field(pattern) { match($0, pattern); return substr($0, RSTART, RLENGTH) }
$2 == "Database" && /desc: DROP/ { has_dropped = 1 }
$2 == "XLOG" && /desc: BACKUP_END/ && !has_dropped { last = field("lsn: [0-9A-F/]+") }
$2 == "Transaction" && /desc: (COMMIT|ABORT)/ {
  if (field("[0-9]+-[0-9]+-[0-9]+ [0-9:.]+") > time) exit
  last = field("lsn: [0-9A-F/]+"); has_dropped = 0
}
END { if (has_dropped) print substr(last, 6) }
"""
# The owner's settings stay out of it: they may need files or secrets, or start jobs. The base's own WAL is removed, so
# that Postgres finds its checkpoint in the archive or not at all.
_RECOVER: Final = r"""
export PGDATA="$1" LC_ALL=C TZ=UTC
wal=$2 time=$3 timeline=$4 before_drop=$5
shift 5
work=$(mktemp -d) && cd "$PGDATA" || exit
control() { pg_controldata | sed -n "s/^$1 setting: *//p"; }
dump() { options=$1; shift; for range; do pg_waldump $options -p "$wal" "${range%-*}" "${range#*-}" 2>/dev/null; done; }
target="recovery_target_time = '$time+00'"
if dump --rmgr=Database "$@" | grep -q 'desc: DROP'; then
  lsn=$(dump '' "$@" | awk -v time="$time" "$before_drop") || exit
  [ -z "$lsn" ] || target="recovery_target_lsn = '$lsn'"
fi
echo 'local all all reject' >"$work/hba" && : >"$work/ident" && cat >"$work/conf" <<END || exit
hba_file = '$work/hba'
ident_file = '$work/ident'
listen_addresses = ''
unix_socket_directories = '$work'
hot_standby = off
autovacuum = off
max_logical_replication_workers = 0
fsync = off
wal_recycle = off
wal_level = $(control wal_level)
wal_log_hints = $(control wal_log_hints)
track_commit_timestamp = $(control track_commit_timestamp)
max_locks_per_transaction = $(control max_locks_per_xact)
max_prepared_transactions = $(($(control max_prepared_xacts) + 100))
restore_command = 'cp "$wal/%f" "%p" 2>/dev/null'
recovery_target_timeline = $timeline
recovery_target_action = promote
$target
END
touch postgresql.auto.conf && mv postgresql.auto.conf postgresql.auto.kept && touch recovery.signal || exit
find pg_wal/ -type f -exec rm {} + && rm -f standby.signal backup_manifest || exit
postgres -c config_file="$work/conf" -c data_directory="$PGDATA" >"$work/log" 2>&1 &
while kill -0 $! 2>/dev/null; do
  [ "$(sed -n '8s/ //gp' postmaster.pid 2>/dev/null)" = ready ] && kill -INT $! && break
  sleep 0.1
done
if ! wait $! || [ -e recovery.signal ] || ! grep -q 'recovery stopping' "$work/log"; then
  { grep -E 'FATAL|PANIC' "$work/log" || tail -n 2 "$work/log"; } | head -n 2 | sed 's/.*\] //' >&2
  exit 1
fi
mv postgresql.auto.kept postgresql.auto.conf && rm -rf backup_label.old postmaster.opts "$work"
"""


async def wal_tar(replay: Replay, pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Turn the WAL of `replay` into a volume's archive of whole segments. Raises NotAvailableError if it is short."""
    mark, rest = replay.mark, b""
    yield _header(FILES, None)
    for name, content in mark.history_files():
        yield _header(f"{FILES}/{name}", len(content)) + content + bytes(-len(content) % tarfile.BLOCKSIZE)
    for name, _, size in mark.spans(replay.start, mark.end):
        yield _header(f"{FILES}/{name}", mark.segment_bytes)
        left = size
        while left:
            if not (piece := rest or await anext(pieces, b"")):
                raise NotAvailableError(f"the WAL of {replay.volume} ends within {name}")
            piece, rest = piece[:left], piece[left:]
            left -= len(piece)
            yield piece
        for offset in range(size, mark.segment_bytes, 2**20):
            yield bytes(min(2**20, mark.segment_bytes - offset))
    yield bytes(2 * tarfile.BLOCKSIZE)


def _header(name: str, size: int | None) -> bytes:
    entry = tarfile.TarInfo(name)
    entry.type, entry.mode, entry.size = (tarfile.DIRTYPE, 0o755, 0) if size is None else (tarfile.REGTYPE, 0o644, size)
    return entry.tobuf()


async def recover(open_exec: OpenExec, replay: Replay, volume: str, wal: str) -> None:
    """Leave a cleanly stopped database in the directory `volume`. Raises ConflictError unless it reached the time."""
    mark, data = replay.mark, f"{volume}/{replay.mark.path}"
    owner = (await run_script(open_exec, "preparing the base backup", _OWN, data)).strip()
    time = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=replay.at_ms)
    names = (span.name for span in mark.spans(replay.start, mark.end))
    timelines = [list(segments) for _, segments in groupby(names, lambda name: name[:8])]
    await run_script(
        lambda request: open_exec(replace(request, user=owner)),
        f"replaying the WAL of {replay.volume}",
        _RECOVER,
        *(data, wal, f"{time:%Y-%m-%d %H:%M:%S.%f}", str(mark.timeline), _BEFORE_DROP),
        *(f"{segments[0]}-{segments[-1]}" for segments in timelines),
    )
