"""Run the integrity checks of database servers in the container of a trial, with the programs of its image.

Each script exits with 0 if the data is sound, 3 if it is damaged, 5 while the server is unreachable, and otherwise
prints why it cannot tell.
"""

import posixpath
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

import trio

from node.app_data.backups.postgres_backup import CONNECT
from node.app_data.backups.repository.integrity_report import CHECK_S, IntegrityReport
from node.app_data.backups.server_scripts import MYSQL_LOGIN
from node.app_data.backups.tar_summary import Database, TarSummary, describe_database
from node.core.secrets.redaction import Redact
from node.workloads.health.probe_runner import ExecOutcome

type Run = Callable[[tuple[str, ...]], Awaitable[ExecOutcome]]
_STARTING: Final = 5
_POLL_S: Final = 0.5
_CONNECT_S: Final = 600.0
"""A server first replays its log, as after a crash."""
_POSTGRES: Final = r"""
command -v pg_amcheck >/dev/null || { echo "its image has no pg_amcheck"; exit 4; }
said=$(PGOPTIONS='-c default_transaction_read_only=off -c statement_timeout=0' \
  pg_amcheck -w --all --maintenance-db=template1 --install-missing --heapallindexed 2>&1) && exit
code=$?
echo "$said" | head -n 4
[ $code = 2 ] && ! echo "$said" | grep -q 'permission denied\|No space left\|out of memory' && exit 3
exit 4
"""
_MYSQL: Final = r"""
[ -n "$client" ] || { echo "its image has no client"; exit 4; }
log_in || { echo "$said"; case $said in *"ERROR 20"*) exit 5 ;; esac; exit 4; }
query() { "$client" --user="$user" -NB "$@" 2>&1; }
[ "$(query -e 'select @@datadir')" -ef "$1" ] || { echo "the server uses another data directory"; exit 4; }
statements=$(query --raw -e "select concat('check table \`', replace(table_schema, '\`', '\`\`'), '\`.\`',
    replace(table_name, '\`', '\`\`'), '\`;') from information_schema.tables
  where table_type in ('BASE TABLE', 'SYSTEM VERSIONED') and coalesce(engine, '') not in ('MEMORY', 'BLACKHOLE')
    and table_schema not in ('information_schema', 'performance_schema')") || { echo "$statements"; exit 4; }
said=$(printf '%s\n' "$statements" | query)
code=$?
tab=$(printf '\t')
printf '%s\n' "$said" | grep -i "${tab}error$tab\|${tab}corrupt\|^ERROR 2013" | head -n 3 | grep . && exit 3
[ $code = 0 ] || { printf '%s\n' "$said" | tail -n 1; exit 4; }
printf '%s\n' "$said" | grep "support check" | cut -f 1 | head -n 5 | sed 's/$/ does not support CHECK TABLE/'
[ "$user" = root ] || echo "only the tables of user $user could be read"
"""
_REDIS: Final = r"""
case $1 in *.aof | *.manifest) kind=aof ;; *) kind=rdb ;; esac
check=$(command -v "valkey-check-$kind" || command -v "keydb-check-$kind" || command -v "redis-check-$kind") ||
  { echo "its image has no redis-check-$kind"; exit 4; }
[ -r "$1" ] || { echo "the file cannot be read"; exit 4; }
said=$("$check" "$1" 2>&1) && exit
echo "$said" | tail -n 3
case $said in *"Cannot open"* | *"MODULE"* | *"module"*) exit 4 ;; esac
exit 3
"""
_MONGO: Final = r"""
shell=$(command -v mongosh || command -v mongo) || { echo "its image has no shell for it"; exit 4; }
set -- --quiet
user=${MONGO_INITDB_ROOT_USERNAME:-$(cat "${MONGO_INITDB_ROOT_USERNAME_FILE:-/dev/null}")}
password=${MONGO_INITDB_ROOT_PASSWORD:-$(cat "${MONGO_INITDB_ROOT_PASSWORD_FILE:-/dev/null}")}
[ -z "$user" ] || set -- "$@" --authenticationDatabase=admin "--username=$user" "--password=$password"
said=$("$shell" "$@" --eval '
  db.adminCommand({listDatabases: 1}).databases.forEach(function (listed) {
    var database = db.getSiblingDB(listed.name);
    database.getCollectionInfos({type: "collection"}).forEach(function (collection) {
      var result = database.runCommand({validate: collection.name, full: true});
      if (!result.ok) throw new Error(result.errmsg);
      if (!result.valid) print("invalid collection " + listed.name + "." + collection.name + ": " + result.errors);
    });
  });
  print("all validated");' 2>&1)
echo "$said" | grep '^invalid collection' && exit 3
echo "$said" | grep -qx 'all validated' && exit
echo "$said" | grep -v '^ *$' | tail -n 2
case $said in *MongoNetworkError* | *"Connection refused"* | *"network error"*) exit 5 ;; esac
exit 4
"""
CHECKS: Final = {
    Database.POSTGRES: ("pg_amcheck", CONNECT + _POSTGRES),
    Database.MYSQL: ("CHECK TABLE", MYSQL_LOGIN + _MYSQL),
    Database.REDIS: ("redis-check", _REDIS),
    Database.MONGO: ("validate", _MONGO),
}


@dataclass
class IntegrityChecks:
    """Checks the databases of one container. `examined` lists them as `Result.examined` does."""

    run: Run
    redact: Redact
    report: IntegrityReport = field(default_factory=IntegrityReport)
    examined: list[str] = field(default_factory=list)
    has_queried: bool = False
    """Whether a server has read its restored tables."""

    async def check(self, volumes: Mapping[str, tuple[str, TarSummary]], running: set[Database]) -> None:
        """Check the databases that are `running`. `volumes` has each one's mount target. Raises OrcaError."""
        for kind in (kind for kind in CHECKS if kind in running):
            found = [(volume, path) for volume, (_, summary) in volumes.items() for path in summary.paths(kind)]
            # A server has one data directory. With several, there is no telling which of them it has checked.
            for volume, path in found if kind is Database.REDIS or len(found) == 1 else ():
                await self._check(kind, path, posixpath.join(volumes[volume][0], path.partition("/")[2]))
                self.examined.append(f"{volume}:{path}")

    async def _check(self, kind: Database, path: str, mounted_path: str) -> None:
        (title, script), name = CHECKS[kind], describe_database(path, kind)
        connect_until = trio.current_time() + _CONNECT_S
        with trio.move_on_after(CHECK_S):
            while True:
                outcome = await self.run(("sh", "-c", script, "sh", mounted_path))
                if outcome.exit_code != _STARTING or trio.current_time() > connect_until:
                    break
                await trio.sleep(_POLL_S)
            self.report.add(name, title, outcome.exit_code, self.redact(outcome.output))
            self.has_queried |= outcome.exit_code == 0 and kind is not Database.REDIS
            return
        self.report.skip(name, f"the check did not finish within {CHECK_S / 60:g} minutes")
