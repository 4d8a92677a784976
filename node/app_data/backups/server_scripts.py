"""Shell scripts that talk to the database servers in a container, other than Postgres."""

from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final

import trio

from node.app_data.backups.postgres_backup import OpenExec, run_script
from node.app_data.backups.tar_summary import Database
from node.runtime.interface import ExecRequest
from orca.errors import OrcaError

QUERY_S: Final = 20.0
_LOCK_S: Final = 10.0
_PROGRAMS: Final = {
    "postgres": Database.POSTGRES,
    "mariadbd": Database.MYSQL,
    "mysqld": Database.MYSQL,
    "mongod": Database.MONGO,
    "redis-server": Database.REDIS,
    "valkey-server": Database.REDIS,
    "keydb-server": Database.REDIS,
}
_LIST_PROGRAMS: Final = 'for file in /proc/[0-9]*/comm; do read -r name <"$file" && echo "$name"; done; true'
# Defines `log_in`, which tries the accounts that the official images create and leaves the last error in $said.
MYSQL_LOGIN: Final = r"""
client=$(command -v mariadb || command -v mysql)
setting() { for name; do
  printenv "$name" && return
  file=$(printenv "${name}_FILE") && cat "$file" && return
done; }
try() { user=$1; export MYSQL_PWD="$2"; said=$("$client" --user="$user" -NBe 'select 1' 2>&1 </dev/null); }
log_in() {
  unset MYSQL_HOST
  try root "$(setting MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)" || try root '' ||
    try "$(setting MARIADB_USER MYSQL_USER)" "$(setting MARIADB_PASSWORD MYSQL_PASSWORD)"
}
"""
# The lock ends with the input, and after a minute even if nothing closes that.
_LOCK_TABLES: Final = (
    MYSQL_LOGIN
    + r"""
log_in || exit
{ echo "set lock_wait_timeout = 3; flush tables with read lock; select 'locked';"; timeout 60 cat; } |
  "$client" --user="$user" -NB --unbuffered 2>&1
"""
)


async def running_databases(open_exec: OpenExec) -> set[Database]:
    """Return the servers that run in a container; none if it is not running or has no shell."""
    with trio.move_on_after(QUERY_S), suppress(OrcaError):
        names = (await run_script(open_exec, "sh", _LIST_PROGRAMS)).splitlines()
        return {_PROGRAMS[name] for name in names if name in _PROGRAMS}
    return set()


@asynccontextmanager
async def mysql_tables_locked(open_exec: OpenExec) -> AsyncGenerator[bool]:
    """Let running statements finish and hold back new writes. Yield whether that worked.

    Engines such as MyISAM have no log, so a pause in the middle of a statement would leave a table damaged.
    """
    async with AsyncExitStack() as stack:
        is_locked = False
        with suppress(OrcaError):
            request = ExecRequest(command=("sh", "-c", _LOCK_TABLES), stdin=True)
            session = await stack.enter_async_context(open_exec(request))
            stack.push_async_callback(session.close_stdin)
            with trio.move_on_after(_LOCK_S):
                output = await session.receive()
                is_locked = output is not None and output[1].startswith(b"locked")
        yield is_locked
