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

_MARK_MS_MAX: Final = 60_000
"""The longest time from the instant of a mark to its commit."""
_OWN: Final = """
owner=$(stat -c %u:%g "$1/PG_VERSION") && chown "$owner" "$1" && chmod 700 "$1" && echo "$owner"
"""
# Postgres's own time target stops just before the first later commit, so it replays what that transaction has done.
# Some of that is never rolled back: `setval` resets a sequence, and DROP DATABASE removes the files.
#
# This reads pg_waldump's output and prints the LSN of the last commit up to `time`, or of the end of the base backup
# that began at `base`. It prints nothing if the output does not prove which that is. Postgres then finds the time
# itself, or fails. A commit that is dated after `latest`, the end of this WAL, is from a clock that was ahead. It does
# not end the search, or everything after it would be lost.
_LAST_COMMIT: Final = r"""
function after(line, label, pattern) {
  if (!match(line, label pattern)) return ""
  return substr(line, RSTART + length(label), RLENGTH - length(label))
}
function lsn(line) { return after(line, "lsn: ", "[0-9A-F/]+") }

# Each timeline is dumped by itself, which skips a record that lies across the boundary. It may have been a commit.
$0 == "next timeline" { is_boundary = 1; next }
!/^rmgr: / { next }
is_boundary && after($0, "prev ", "[0-9A-F/]+") != lsn(previous) { last = "" }
{ is_boundary = 0; previous = $0; xid = after($0, "tx: ", " *[0-9]+") + 0; key = sprintf("%.0f", xid) }

$2 == "XLOG" && after($0, "desc: BACKUP_END ", "[0-9A-F/]+") == base { is_consistent = 1; last = lsn($0) }

# Orca's own commits change nothing, and come in the middle of others' transactions. They consist of a message in a
# subtransaction, which has the next ID.
$2 == "LogicalMessage" { has_message[sprintf("%.0f", xid - 1)] = 1 }
$2 != "Transaction" { has_written[key] = 1; next }

{ kind = after($0, "desc: ", "[A-Z_]+") }
kind ~ /^(COMMIT|ABORT|PREPARE)/ {
  at = after($0, " ", "[0-9]+-[0-9]+-[0-9]+ [0-9:]+[.][0-9]+")
  is_later = at > time
  if (is_later && at <= latest && kind != "PREPARE") {
    if (is_consistent) print last
    exit
  }

  # A client is promised that a prepared transaction lasts until it is resolved, so both steps count as commits.
  is_empty = kind == "COMMIT" && (key in has_message) && !(key in has_written) && !/subxacts:/
  if (!is_later && !is_empty && kind != "ABORT") last = lsn($0)
  delete has_written[key]
  delete has_message[key]
}
"""
# The owner's settings stay out of it: they may need files or secrets, or start jobs. The base's own WAL is removed, so
# that Postgres finds its checkpoint in the archive or not at all.
_RECOVER: Final = r"""
export PGDATA="$1" LC_ALL=C TZ=UTC
wal=$2 time=$3 timeline=$4 last_commit=$5 latest=$6
shift 6
work=$(mktemp -d) && cd "$PGDATA" || exit
control() { pg_controldata | sed -n "s/^$1 setting: *//p"; }
dump() { for range; do echo 'next timeline'; pg_waldump -p "$wal" "${range%-*}" "${range#*-}" 2>/dev/null; done; }
base=$(sed -n 's/^START WAL LOCATION: \([^ ]*\).*/\1/p' backup_label) || exit
lsn=$(dump "$@" | awk -v time="$time" -v latest="$latest" -v base="$base" "$last_commit") || exit
target="recovery_target_time = '$time+00'"
[ -z "$lsn" ] || target="recovery_target_lsn = '$lsn'"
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


async def wal_tar(replay: Replay, pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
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
    latest = _timestamp(mark.until_ms + _MARK_MS_MAX)
    names = (span.name for span in mark.spans(replay.start, mark.end))
    timelines = [list(segments) for _, segments in groupby(names, lambda name: name[:8])]
    await run_script(
        lambda request: open_exec(replace(request, user=owner)),
        f"replaying the WAL of {replay.volume}",
        _RECOVER,
        *(data, wal, _timestamp(replay.at_ms), str(mark.timeline), _LAST_COMMIT, latest),
        *(f"{segments[0]}-{segments[-1]}" for segments in timelines),
    )


def _timestamp(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=at_ms):%Y-%m-%d %H:%M:%S.%f}"
