"""The SQL that the daemon sends to a member, and the parsing of its results. No I/O."""

import re
from typing import Final, NamedTuple

import msgspec

from node.app_data.postgres.protocol import Server
from orca.model.postgres import WalPosition

CONFIGURATION_FILES: Final = ("postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf")
_SESSION_SETTINGS: Final = (
    "search_path=pg_catalog",
    "role=none",
    "statement_timeout=0",
    "lock_timeout=0",
    "idle_in_transaction_session_timeout=0",
    "default_transaction_read_only=off",
    r"default_transaction_isolation=read\ committed",
    "synchronous_commit=local",
    "password_encryption=scram-sha-256",
    "client_min_messages=error",
    "log_statement=none",
    "log_min_duration_statement=-1",
    "log_min_error_statement=panic",
)
"""These override whatever the owner has set for the server, a database or the role."""

# Reading pg_authid fails for a role that is no longer a superuser, from which the other views would hide their rows.
_STATE: Final = r"""select jsonb_build_object(
  'in_recovery', pg_is_in_recovery(),
  'is_streaming', exists(select from pg_stat_wal_receiver where status = 'streaming' and latest_end_lsn is not null),
  'is_idle', not exists(select from pg_stat_wal_receiver)
    and exists(select from pg_stat_activity where wait_event = 'RecoveryRetrieveRetryInterval'),
  'is_paused', case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end,
  'has_upstream', current_setting('primary_conninfo') <> '',
  'names', current_setting('synchronous_standby_names'),
  'senders', array(select jsonb_build_array(application_name, state = 'streaming', sync_priority > 0, flush_lsn - '0/0')
    from pg_stat_replication where starts_with(application_name, 'orca_') and flush_lsn is not null),
  'receiver_pid', coalesce((select pid from pg_stat_wal_receiver), 0),
  'slots', (select count(*) from pg_replication_slots where not temporary),
  'databases', array(select datname from pg_database where datallowconn and not datistemplate order by oid limit 3),
  'superusers', array(select rolname from pg_authid
    where rolsuper and rolcanlogin and not starts_with(rolname, 'orca_') order by oid limit 2));
"""
_PRIMARY_POSITION: Final = """select 0, ('x' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8))::bit(32)::int,
  pg_current_wal_flush_lsn(), '';
"""
"""What `IDENTIFY_SYSTEM` returns, for an ordinary connection."""
COMMIT: Final = """begin; savepoint probe; do $$ begin perform pg_logical_emit_message(true, 'orca', ''); end $$;
rollback to probe; commit;
"""
"""A commit that has to be flushed to disk, yet changes no table and shows in no logical replication stream."""
DROP_SLOTS: Final = """select pg_drop_replication_slot(slot_name) from pg_replication_slots
  where not active and pg_is_in_recovery();"""
_POSITION: Final = re.compile(r"^\d+\|(\d+)\|([0-9A-F]+)/([0-9A-F]+)\|", re.MULTILINE)


class Login(NamedTuple):
    """A way to connect. `user` is empty for Orca's role. A replication connection needs none of `max_connections`."""

    database: str
    is_replication: bool = True
    user: str = ""


def connection(login: Login, host: str = "") -> str:
    """Return the connection string. Another host counts as unreachable unless its kernel responds within a second."""
    options = {"dbname": login.database, "options": " ".join(f"-c{setting}" for setting in _SESSION_SETTINGS)}
    if login.is_replication:
        options["replication"] = "database"
    if login.user:
        options["user"] = login.user
    if host:
        options |= {"host": host, "tcp_user_timeout": "1000", "keepalives_idle": "1", "keepalives_interval": "1"}
    escaped = {name: value.replace("\\", "\\\\").replace("'", "\\'") for name, value in options.items()}
    return " ".join(f"{name}='{value}'" for name, value in escaped.items())


def inspection(login: Login, *, commits: bool) -> str:
    """Return the statements whose output `parse_inspection` reads."""
    position = "IDENTIFY_SYSTEM;\n" if login.is_replication else _PRIMARY_POSITION
    return _STATE + position + (COMMIT if commits else "")


def parse_inspection(output: str) -> tuple[Server, WalPosition]:
    """Return the server's state and the end of its WAL. Raises ValueError."""
    state = next((line for line in output.split("\n") if line.startswith("{")), "")
    if (position := _POSITION.search(output)) is None:
        raise ValueError("Postgres did not report its position")
    try:
        server = msgspec.json.decode(state, type=Server, strict=False)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(f"invalid response from Postgres: {error}") from error
    return server, WalPosition(int(position[1]), int(position[2], 16) << 32 | int(position[3], 16))


def on_primary(epoch: int, statements: str) -> str:
    """Return statements that fail unless the server is the primary of `epoch`."""
    return (
        f"do $$ begin if current_setting('orca.epoch') <> '{epoch}' or pg_is_in_recovery() "
        f"then raise 'this server is not the primary'; end if; end $$;\n{statements}"
    )


def promotion(epoch: int) -> str:
    """Return a promotion that does nothing if it arrives after the server was configured for another epoch."""
    return f"select pg_promote(true, 5) where current_setting('orca.epoch') = '{epoch}' and pg_is_in_recovery();"


def role_repair(group: str, password: str) -> str:
    """Return statements that give Orca's role what it needs, whatever was done to it. Both names are alphanumeric."""
    return (
        f"begin; do $$ begin if to_regrole('orca_{group}') is null then create role orca_{group}; end if; end $$;\n"
        f"alter role orca_{group} superuser replication login connection limit -1 valid until 'infinity' "
        f"password '{password}';\n"
        f"alter role orca_{group} reset all; alter role orca_{group} set statement_timeout = 0; commit;"
    )


def configuration_files() -> str:
    """Return statements that print the name and Base64 content of each configuration file in the data directory."""
    return "\n".join(
        f"select '{name}', translate(encode(content, 'base64'), chr(10), '') "  # noqa: S608
        f"from pg_read_binary_file('{name}', 0, 500000, true) content where length(content) < 500000;"
        for name in CONFIGURATION_FILES
    )


def error_of(output: str) -> str:
    """Return the reason in the output of a failed `psql`, without the details of the connection."""
    found = re.search(r"(?:FATAL|ERROR): +(.*)", output)
    return (found[1] if found else output.strip().rpartition("\n")[2])[:300]
