"""Errors with which a database refuses work. Its clients log them, but only the database can end them. No I/O."""

import re
from typing import Final

import msgspec

from orca.model.alerts.views import CauseKind


class ServerLimit(msgspec.Struct, frozen=True):
    """A message of `product`. `state` completes "the server …"."""

    pattern: str
    product: str
    kind: CauseKind
    state: str
    advice: str


_K = CauseKind
_POOL: Final = "More replicas make it worse, so close idle connections, shrink the clients' pools or raise the limit"
_WRITABLE: Final = "Connect to the primary; make this server writable only if it is not a standby"
_LIMITS: Final = (
    ServerLimit(r"when used memory >", "redis", _K.OUT_OF_MEMORY, "is full at its maxmemory setting",
                "Raise maxmemory; set an eviction policy or delete keys only if it is a cache"),
    ServerLimit(r"max number of clients", "redis", _K.CONNECTION_LIMIT, "has reached maxclients", _POOL),
    ServerLimit(r"against a read only (?:replica|slave)", "redis", _K.PERMISSION_DENIED, "is read-only", _WRITABLE),
    ServerLimit(r"not enough good (?:replicas|slaves)", "redis", _K.INVALID_CONFIG,
                "has fewer replicas than min-replicas-to-write", "Start its replicas or lower the setting"),
    ServerLimit(r"\bMISCONF (?:Redis is configured to save|Errors writing)", "redis", _K.DISK_FULL,
                "cannot write its data to disk", "Check its free space and permissions"),
    ServerLimit(r"is busy running a script", "redis", _K.LOCKED, "is blocked by a script", "Send it SCRIPT KILL"),
    ServerLimit(r"too many clients already|remaining connection slots", "postgres", _K.CONNECTION_LIMIT,
                "has reached max_connections", _POOL),
    ServerLimit(r"too many connections for (?:role|database)", "postgres", _K.CONNECTION_LIMIT,
                "has reached the connection limit of a role or database", _POOL),
    ServerLimit(r"in a read-only transaction", "postgres", _K.PERMISSION_DENIED, "is read-only", _WRITABLE),
    ServerLimit(r"due to lock timeout", "postgres", _K.LOCKED, "has a lock that another session does not release",
                "Find that session in pg_stat_activity and end it"),
    ServerLimit(r"\b1040\b.*too many connections", "mysql", _K.CONNECTION_LIMIT, "has reached max_connections", _POOL),
    ServerLimit(r"running with the --(?:super-)?read-only", "mysql", _K.PERMISSION_DENIED, "is read-only", _WRITABLE),
    ServerLimit(r"lock wait timeout exceeded", "mysql", _K.LOCKED, "has a lock that another session does not release",
                "Find that session with SHOW PROCESSLIST and end it"),
    ServerLimit(r"mvcc: database space exceeded", "etcd", _K.DISK_FULL, "has reached its storage quota",
                "Compact and defragment it or raise quota-backend-bytes, then disarm its alarm"),
)  # fmt: skip


def server_limit(line: str) -> ServerLimit | None:
    """Return the limit that a log line reports."""
    return next((one for one in _LIMITS if re.search(one.pattern, line, re.IGNORECASE)), None)
