"""Read the new WAL of a running Postgres, with the programs in its container."""

import hashlib
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from node.app_data.backups.postgres_backup import (
    CONNECT,
    DataDirectory,
    OpenExec,
    allows_base_backup,
    has_other_database,
    run_script,
    script_output,
)
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.wal_positions import Mark, parse_history
from node.app_data.postgres.statements import COMMIT, Login, connection
from orca.errors import UNREADABLE, ConflictError

KEEP_SIZES_MB: Final = (1023, 511, 255, 127, 63)
"""The values that Orca gives `wal_keep_size`. They are odd, which tells them from the owner's."""
_LOGINS: Final = tuple(connection(Login(database)) for database in ("postgres", "template1"))
_SQL: Final = (
    CONNECT
    + r"""
for login in "$2" "$3"; do psql -Xqw -d "$login" -c '' 2>/dev/null && break; done
printf '%s\n' "$1" | psql -XAtqw -v ON_ERROR_STOP=1 -d "$login" -f -
"""
)
_SURROUNDINGS: Final = """
echo "$(($(stat -f -c '%a * %S' "$PGDATA/pg_wal/")))"
[ "$2" = . ] || (cd "$1" && find . -xdev -path "./$2" -prune -o -type f -print 2>/dev/null | head -n 1)
true
"""
_REFUSAL: Final = """select case
  when current_setting('server_version_num')::int < 130000 then 'it is older than Postgres 13'
  when pg_is_in_recovery() then 'it is a standby'
  when current_setting('is_superuser') <> 'on' then 'POSTGRES_USER is not a superuser' end;"""
# The second commit flushes the WAL up to a record's end. What no standby has confirmed may be lost in a failover.
_MARK: Final = "".join(
    (
        r"""select pg_current_wal_insert_lsn() as tail,
  floor(extract(epoch from clock_timestamp()) * 1000) as until \gset
""",
        COMMIT,
        r"""select set_config('orca.lsn', pg_current_wal_insert_lsn()::text, false) as lsn \gset
""",
        COMMIT,
        """do $$ begin
  if current_setting('orca.epoch', true) is null then return; end if;
  for attempt in 1..200 loop
    if current_setting('synchronous_standby_names') = '' or exists(select from pg_stat_replication
      where sync_priority > 0 and flush_lsn >= current_setting('orca.lsn')::pg_lsn) then return; end if;
    perform pg_sleep(0.05), pg_stat_clear_snapshot();
  end loop;
  raise 'no standby confirms its commits';
end $$;
select jsonb_build_object(
  'system', (select system_identifier::text from pg_control_system()),
  'segment_bytes', pg_size_bytes(current_setting('wal_segment_size')),
  'timeline', ('x' || timeline)::bit(32)::int,
  'history', case when timeline = '00000001' then '' else pg_read_file('pg_wal/' || timeline || '.history') end,
  'tail', :'tail'::pg_lsn - '0/0', 'end', :'lsn'::pg_lsn - '0/0', 'until_ms', :until::bigint,
  'wal_bytes', (select sum(size) from pg_ls_waldir()), 'keep_mb', setting::int,
  'is_altered', coalesce(sourcefile like '%postgresql.auto.conf', false), 'is_fixed', source = 'command line')
from pg_settings, left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) timeline where name = 'wal_keep_size';""",
    )
)
_RELEASE: Final = rf"""select 'alter system reset wal_keep_size', 'select pg_reload_conf()' from pg_settings
  where name = 'wal_keep_size' and sourcefile like '%postgresql.auto.conf' and setting::int in {KEEP_SIZES_MB} \gexec"""  # noqa: S608
# Postgres renames a segment before it writes to it again, so one that still has its name was intact.
_READ: Final = """
cd "$PGDATA/pg_wal" || exit
while [ $# != 0 ]; do
  tail -c "+$(($2 + 1))" "$1" 2>/dev/null | head -c "$3"
  [ -f "$1" ] || exit 0
  shift 3
done
printf .
"""

_SEGMENTS_MAX: Final = 20_000
"""What fits on a command line. A longer backlog counts as a gap."""
type _Lsn = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class ServerReport(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a `Mark`, and the server's `wal_keep_size`, which `is_altered` by ALTER SYSTEM or `is_fixed`."""

    system: Annotated[str, msgspec.Meta(pattern=r"^-?\d{1,20}$")]
    segment_bytes: Annotated[int, msgspec.Meta(ge=2**20, le=2**30, multiple_of=2**20)]
    timeline: Annotated[int, msgspec.Meta(ge=1, le=2**32)]
    history: Annotated[str, msgspec.Meta(max_length=60_000)]
    tail: _Lsn
    end: _Lsn
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=2**43)]
    wal_bytes: int
    keep_mb: int
    is_altered: bool
    is_fixed: bool

    def __post_init__(self) -> None:
        if self.end <= self.tail:
            raise ValueError("its commit has written no WAL")


def keep_size_mb(report: ServerReport, free_bytes: int) -> int | None:
    """Return a new `wal_keep_size` of at most a quarter of the room, unless the owner has chosen or exceeded it."""
    room_mb = (free_bytes + report.wal_bytes) // 4 // 2**20
    size_mb = next((size for size in KEEP_SIZES_MB if size <= room_mb), KEEP_SIZES_MB[-1])
    if report.is_altered and report.keep_mb in KEEP_SIZES_MB:
        return None if size_mb == report.keep_mb else size_mb
    return None if report.is_altered or report.is_fixed or report.keep_mb >= size_mb else size_mb


@dataclass(frozen=True)
class WalSource:
    """A server. Methods raise ConflictError and the errors of the runtime."""

    open_exec: OpenExec
    directory: DataDirectory

    async def refusal(self, *, is_replicated: bool) -> str:
        """Return why its WAL cannot be archived; empty if it can."""
        if not await allows_base_backup(self.open_exec):
            return "pg_basebackup cannot read it: it is starting, rejects the login or replication, or has tablespaces"
        if not is_replicated and await has_other_database(self.open_exec, self.directory):
            return "its volume also has another database"
        return (await self._sql(_REFUSAL)).strip()

    async def read(self, previous: Mark | None, send: Send) -> tuple[Mark, bool]:
        """Send the WAL up to a new mark: from the end of `previous` if it continues that, and else from its tail."""
        mark = await self._mark()
        continues = previous is not None and await self._continues(previous, mark)
        position, digest = previous.end if previous is not None and continues else mark.tail, hashlib.sha256()

        async def forward(piece: bytes) -> None:
            nonlocal position
            digest.update(piece[max(0, mark.tail - position) :])
            position += len(piece)
            await send(piece)

        if not await self._read(mark, position, mark.end, forward):
            raise ConflictError("Postgres has removed WAL that was not archived yet")
        return replace(mark, digest=digest.hexdigest()[:32]), continues

    async def release(self) -> None:
        """Take back Orca's `wal_keep_size`."""
        await self._sql(_RELEASE)

    async def _mark(self) -> Mark:
        target, path, _ = self.directory
        free, _, other_file = (await run_script(self.open_exec, "stat", _SURROUNDINGS, target, path)).partition("\n")
        try:
            report = msgspec.json.decode(await self._sql(_MARK), type=ServerReport)
            history, size_mb = parse_history(report.history), keep_size_mb(report, int(free))
        except (*UNREADABLE, ValueError) as error:
            raise ConflictError(f"invalid response from Postgres: {error}") from error
        if size_mb is not None:
            with suppress(ConflictError):  # it may forbid ALTER SYSTEM, and then only has gaps sooner
                await self._sql(f"alter system set wal_keep_size = '{size_mb}MB'; select pg_reload_conf();")
        mark = msgspec.convert(report, Mark, from_attributes=True)
        return replace(mark, history=history, path=path, has_other_files=bool(other_file))

    async def _continues(self, previous: Mark, mark: Mark) -> bool:
        digest = hashlib.sha256()

        async def add(piece: bytes) -> None:
            digest.update(piece)

        is_later = (previous.system, previous.path) == (mark.system, mark.path) and previous.end <= mark.tail
        is_near = mark.end - previous.tail <= _SEGMENTS_MAX * mark.segment_bytes
        is_present = is_later and is_near and await self._read(mark, previous.tail, previous.end, add)
        return is_present and digest.hexdigest()[:32] == previous.digest

    async def _read(self, mark: Mark, start: int, end: int, send: Send) -> bool:
        """Return whether all of the range was there. The script confirms that with one more byte."""
        if (left := end - start) > _SEGMENTS_MAX * mark.segment_bytes:
            return False
        async with aclosing(self._output(mark, start, end)) as pieces:
            async for piece in pieces:
                if left > 0:
                    await send(piece[:left])
                if (left := left - len(piece)) < -1:
                    break
        return left == -1

    def _output(self, mark: Mark, start: int, end: int) -> AsyncGenerator[bytes]:
        words = (str(field) for span in mark.spans(start, end) for field in span)
        return script_output(self.open_exec, "reading pg_wal", _READ, *words)

    async def _sql(self, statements: str) -> str:
        return await run_script(self.open_exec, "psql", _SQL, statements, *_LOGINS)
