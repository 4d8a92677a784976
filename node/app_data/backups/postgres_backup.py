"""Read the volume of a running Postgres consistently, with `pg_basebackup` in its container.

A container is recognized by `$PGDATA`, not by its image's name, so images that extend the official one count too.
"""

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, suppress
from pathlib import PurePosixPath
from typing import Final, NamedTuple

import trio

from node.runtime.interface import ExecRequest, ExecSession, LogStream
from orca.errors import ConflictError

OpenExec = Callable[[ExecRequest], AbstractAsyncContextManager[ExecSession]]
_OUTPUT_BYTES_MAX: Final = 64 * 1024
_LOCATE: Final = """
[ -n "$PGDATA" ] && [ -f "$PGDATA/PG_VERSION" ] && command -v pg_basebackup >/dev/null || exit 1
if [ -S "$(sed -n 5p "$PGDATA/postmaster.pid")/.s.PGSQL.$(sed -n 4p "$PGDATA/postmaster.pid")" ]
then echo serving; else echo idle; fi
for path in "$PGDATA" "$@"; do readlink -f "$path" || echo "$path"; done
"""
CONNECT: Final = """
[ -f "$PGDATA/postmaster.pid" ] || { echo "Postgres is not running" >&2; exit 1; }
PGPORT=$(sed -n 4p "$PGDATA/postmaster.pid") PGHOST=$(sed -n 5p "$PGDATA/postmaster.pid")
user=${POSTGRES_USER:-$(cat "${POSTGRES_USER_FILE:-/dev/null}")}
password=${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}
unset PGHOSTADDR PGSERVICE
export PGPORT PGHOST="${PGHOST:-127.0.0.1}" PGUSER="${user:-postgres}" PGPASSWORD="${password:-$PGPASSWORD}"
"""
# A backup to standard output fetches its WAL at the end. The slot keeps that WAL, and ends with the session.
BASE_BACKUP: Final = (
    CONNECT
    + r"""
exec psql -Xqw -o /dev/null -d replication=true -c "CREATE_REPLICATION_SLOT backup_$$ TEMPORARY PHYSICAL RESERVE_WAL" \
  -c '\! pg_basebackup -w -D - -F tar -X fetch -c fast || kill $PPID'
"""
)
# GNU tar exits with 1 if a directory changes, as the data directory always does.
OTHER_FILES: Final = """
cd "$1" || exit
names=$(find . -xdev -path "$2" -prune -print -o -print) || exit
printf '%s\\n' "$names" | tar -c -f - --no-recursion -T - || { [ $? = 1 ] && tar --version | grep -q GNU; }
"""
_PREFLIGHT: Final = (
    CONNECT
    + """
psql -Xqw -o /dev/null -d replication=true -c IDENTIFY_SYSTEM && [ -z "$(ls "$PGDATA/pg_tblspc")" ] &&
  [ -z "$(find "$PGDATA/" ! -user "$(stat -L -c %u "$PGDATA")" ! -perm -004 2>/dev/null)" ]
"""
)
QUERY: Final = CONNECT + '[ "$(psql -XAtw -d template1 -c "select pg_is_in_recovery()")" = f ]'
_DESCRIBE: Final = """
query() { psql -XAtw -c "$1" </dev/null; }
export PGDATABASE=template1 PGOPTIONS='-c search_path=pg_catalog'
query "select 'slot ' || slot_name from pg_replication_slots where slot_type = 'logical' and not temporary"
query 'select datname from pg_database where datallowconn' | while IFS= read -r PGDATABASE; do
  query "select format('unlogged %I.%s', current_database(), oid::regclass) from pg_class
    where relpersistence = 'u' and relkind = 'r' order by 1 limit 100"
done
true
"""
_FIND_OTHER_DATABASE: Final = """
cd "$1" && find . -xdev -path "$2" -prune -o -type f -mtime -30 \\
  '(' -name ibdata1 -o -name WiredTiger.wt -o -name '*.aof' ')' -print -o -type f -mtime -30 -exec sh -c '
  for file; do head -c 15 "$file" | grep -q "^SQLite format 3" && echo "$file"; done' sh {} + | head -n 1
"""
_DESCRIBE_S: Final = 60.0


class DataDirectory(NamedTuple):
    """`path` is relative to the mount at `target`. A container that only shares the files has no `is_serving`."""

    target: str
    path: str
    is_serving: bool


async def find_data_directory(open_exec: OpenExec, targets: Sequence[str]) -> DataDirectory | None:
    """Return where among the mounts at `targets` a container has a Postgres database. Raises errors of the runtime."""
    try:
        lines = (await run_script(open_exec, "sh", _LOCATE, *targets)).splitlines()
    except ConflictError:
        return None
    if len(lines) != len(targets) + 2:
        return None
    data = PurePosixPath(lines[1])
    found = [
        DataDirectory(target, str(data.relative_to(real)), lines[0] == "serving")
        for target, real in zip(targets, lines[2:], strict=True)
        if data.is_relative_to(real)
    ]
    return min(found, key=lambda one: len(PurePosixPath(one.path).parts), default=None)


async def allows_base_backup(open_exec: OpenExec) -> bool:
    """Return whether the server accepts a replication login, has no extra tablespaces and can read all its files."""
    try:
        await run_script(open_exec, "psql", _PREFLIGHT)
    except ConflictError:
        return False
    return True


async def has_other_database(open_exec: OpenExec, directory: DataDirectory) -> bool:
    """Return whether the volume also has a database of another kind that is in use."""
    if directory.path != ".":
        with trio.move_on_after(_DESCRIBE_S), suppress(ConflictError):
            return bool(
                await run_script(open_exec, "find", _FIND_OTHER_DATABASE, directory.target, f"./{directory.path}")
            )
    return False


async def describe_server(open_exec: OpenExec) -> dict[str, list[str]]:
    """Return the names of the `unlogged` tables and of each logical `slot`, as far as the server reports them."""
    found: dict[str, list[str]] = {}
    with trio.move_on_after(_DESCRIBE_S), suppress(ConflictError):
        for line in (await run_script(open_exec, "psql", CONNECT + _DESCRIBE)).splitlines():
            kind, _, name = line.partition(" ")
            found.setdefault(kind, []).append(name)
    return found


async def run_script(open_exec: OpenExec, name: str, script: str, *arguments: str) -> str:
    """Return the start of a shell script's output. Raises ConflictError if it fails."""
    output = b""
    async with aclosing(script_output(open_exec, name, script, *arguments)) as pieces:
        async for piece in pieces:
            output = (output + piece)[:_OUTPUT_BYTES_MAX]
    return output.decode(errors="replace")


async def script_output(open_exec: OpenExec, name: str, script: str, *arguments: str) -> AsyncGenerator[bytes]:
    """Yield the output of a shell script, then raise ConflictError if it failed."""
    said = b""
    async with open_exec(ExecRequest(command=("sh", "-c", script, "sh", *arguments))) as session:
        while (piece := await session.receive()) is not None:
            if piece[0] is LogStream.STDERR:
                said = (said + piece[1])[-_OUTPUT_BYTES_MAX:]
            elif piece[1]:
                yield piece[1]
        code = await session.exit_code()
    if code:
        lines = said.decode(errors="replace").strip().splitlines()
        raise ConflictError(f"{name} failed: {' '.join(' '.join(lines[-3:]).split())[:500] or f'exit code {code}'}")
