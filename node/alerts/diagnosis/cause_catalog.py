"""Common causes of program failure, with the log phrases that indicate each. No I/O.

The phrases come from operating systems, languages and servers, in lower case. They match whole tokens; a trailing `*`
allows any ending, `…` stands for a name, and `VARIABLE` for a name in capitals. A log line is not proof, so these
are only guesses.
"""

from typing import Final

import msgspec

from orca.model.alerts.views import CauseKind


class OutputCause(msgspec.Struct, frozen=True, kw_only=True):
    """A possible cause. `cause` completes "it failed because"; `command` is the next step for service `{name}`."""

    kind: CauseKind
    cause: str
    command: str
    phrases: tuple[str, ...]


_SPEC: Final = "orca export {name}"
_LOGS: Final = "orca logs {name} --tail 50"
CATALOG: Final = (
    OutputCause(
        kind=CauseKind.PORT_IN_USE,
        cause="its port is in use by another program",
        command="orca ps",
        phrases=("address already in use", "address in use", "eaddrinuse", "port is already", "failed listening"),
    ),
    OutputCause(
        kind=CauseKind.DEPENDENCY_UNREACHABLE,
        cause="a server that it calls is unreachable or fails",
        command="orca status",
        phrases=("connection refused", "econnrefused", "no route to host", "network is unreachable", "ehostunreach",
                 "connectionrefusederror", "no live upstreams", "host is unreachable", "can't connect to",
                 "server closed the connection unexpectedly", "connection closed by server",
                 "connection already closed", "terminating connection due to administrator command",
                 "the database system is shutting down",
                 "upstream prematurely closed", "running in protected mode", "the database system is starting up",
                 "connection reset by peer", "http error 502", "http error 503", "502 bad gateway"),
    ),
    OutputCause(
        kind=CauseKind.TIMEOUT,
        cause="an operation timed out",
        command="orca stats {name} --since 1h",
        phrases=("timed out", "deadline exceeded", "etimedout", "timeout expired", "timeouterror", "timeout exceeded",
                 "worker timeout", "statement timeout", "readtimeout*", "connecttimeout*", "http error 504",
                 "i/o timeout", "timeout reading", "timeout writing", "timeout connecting"),
    ),
    OutputCause(
        kind=CauseKind.UNKNOWN_HOST,
        cause="a host name cannot be resolved",
        command=_SPEC,
        phrases=("name or service not known", "no such host", "enotfound", "could not resolve", "host not found",
                 "could not translate host name", "temporary failure in name resolution", "name does not resolve",
                 "nodename nor servname", "unknownhostexception", "eai_again", "getaddrinfo failed", "unknown host",
                 "no address associated with hostname", "could not be resolved", "gaierror", "bad address '"),
    ),
    OutputCause(
        kind=CauseKind.AUTHENTICATION,
        cause="its credentials were rejected",
        command=_SPEC,
        phrases=("authentication failed", "access denied for user", "unauthorized", "wrongpass", "noauth",
                 "invalid password", "invalid username", "invalid credentials", "bad credentials", "login failed",
                 "invalid api key", "invalid token", "authentication required", "permission denied (publickey",
                 "token has expired", "status 401", "error 401", "403 forbidden", "http error 403", "status 403",
                 "authenticationerror", "no password supplied", "no pg_hba.conf entry", "noperm",
                 "called without any password configured", "role … does not exist", "unauthenticated"),
    ),
    OutputCause(
        kind=CauseKind.MISSING_SETTING,
        cause="a required setting is missing",
        command=_SPEC,
        phrases=("environment variable", "is not set", "must be set", "not configured", "missing required",
                 "is required but", "env var", "keyerror: 'VARIABLE'", "in `fetch': key not found",
                 "undefined environment", "set the variable", "no value for", "must specify", "is not defined in env",
                 "unbound variable", "parameter not set", "parameter null or not set", "field required",
                 "must not be empty", "is not specified", "is required"),
    ),
    OutputCause(
        kind=CauseKind.INVALID_CONFIG,
        cause="its configuration is invalid",
        command=_SPEC,
        phrases=("bad directive", "unknown directive", "config file error", "invalid configuration", "unknown keyword",
                 "unrecognized configuration", "unknown variable", "unknown option", "unrecognized option",
                 "error in configuration",
                 "errors in configuration", "error(s) found in configuration", "configuration error",
                 "invalid value for", "unknown configuration", "tomldecodeerror", "yaml:", "yaml.",
                 "fatal config file error", "directive is not allowed here", "improperlyconfigured",
                 "[emerg] unexpected", "[emerg] invalid", "is not terminated by", "syntax error in file",
                 "unrecognized arguments", "invalid dsn", "invalid connection option", "configparser.",
                 "is not a valid port", "database … does not exist", "db index is out of range",
                 "unknown field", "invalid argument to", "unknown setting", "contains errors", "bad option"),
    ),
    OutputCause(
        kind=CauseKind.MISSING_LIBRARY,
        cause="a required library or module is missing from its image",
        command=_SPEC,
        phrases=("no module named", "modulenotfounderror", "cannot find module", "err_module_not_found",
                 "cannot load such file", "error while loading shared libraries", "error loading shared library",
                 "classnotfoundexception", "noclassdeffounderror", "could not find or load main class", "importerror",
                 "cannot find package", "module not found", "undefined symbol", "symbol not found",
                 "cannot open shared object file"),
    ),
    OutputCause(
        kind=CauseKind.MISSING_SECRET,
        cause="a secret file that it reads is not mounted",
        command="orca secrets ls",
        phrases=("no such file or directory: '/run/secrets/", "no such file or directory, open '/run/secrets/",
                 "/run/secrets/…: no such file or directory"),
    ),
    OutputCause(
        kind=CauseKind.MISSING_FILE,
        cause="a required file or command is missing",
        command=_SPEC,
        phrases=("no such file or directory", "enoent", "filenotfound*", "file not found", "does not exist: /",
                 "failed opening required", "failed to open stream", "not found: /", "command not found",
                 "executable file not found", "doesn't exist", "can't open file"),
    ),
    OutputCause(
        kind=CauseKind.PERMISSION_DENIED,
        cause="it lacks permission for a file, directory or port",
        command=_SPEC,
        phrases=("permission denied", "eacces", "operation not permitted", "eperm", "permissionerror",
                 "read-only file system", "erofs", "wrong ownership", "has wrong ownership", "accessdeniedexception",
                 "invalid permissions", "must be owned by", "not writable", "cannot be run as root",
                 "insufficientprivilege", "is not permitted", "isn't writable", "has group or world access",
                 "read only replica"),
    ),
    OutputCause(
        kind=CauseKind.DISK_FULL,
        cause="its disk is full",
        command="orca doctor",
        phrases=("no space left on device", "enospc", "disk full", "disk is full", "disk quota exceeded", "edquot",
                 "not enough space", "insufficient disk", "diskfull"),
    ),
    OutputCause(
        kind=CauseKind.OUT_OF_MEMORY,
        cause="it ran out of memory",
        command="orca stats {name} --since 1h",
        phrases=("out of memory", "outofmemory*", "memoryerror", "cannot allocate memory", "enomem", "bad_alloc",
                 "allowed memory size", "failed to allocate memory", "allocation failed", "memory exhausted",
                 "can't allocate", "java heap space", "when used memory >"),
    ),
    OutputCause(
        kind=CauseKind.CERTIFICATE,
        cause="a certificate is untrusted or has expired",
        command=_LOGS,
        phrases=("certificate verify failed", "certificate has expired", "x509", "self-signed certificate",
                 "self signed certificate", "unable to get local issuer", "certificate_verify_failed",
                 "cert_has_expired", "unknown ca", "certificate is not yet valid", "pkix path", "sslhandshakeexception",
                 "certificate is not valid", "err_tls_cert*", "hostname mismatch", "key values mismatch",
                 "pem routines"),
    ),
    OutputCause(
        kind=CauseKind.SCHEMA_MISMATCH,
        cause="its database has an unexpected schema or version",
        command=_LOGS,
        phrases=("no such table", "no such column", "unknown column", "undefined table", "undefined column",
                 "unknown database", "not compatible with this version", "incompatible with server",
                 "migrations are pending", "database files are incompatible", "initialized by", "run migrations",
                 "unknown table", "schema version", "no such index", "schema mismatch", "pending migration*",
                 "relation … does not exist", "column … does not exist", "undefinedtable", "undefinedcolumn",
                 "table … doesn't exist", "can't handle rdb format version"),
    ),
    OutputCause(
        kind=CauseKind.LOCKED,
        cause="its data is locked by another process",
        command="orca ps {name}",
        phrases=("lock file", "lockfile", "could not lock", "unable to lock", "cannot lock", "already running",
                 "resource temporarily unavailable", "blockingioerror", "database is locked", "unable to acquire lock",
                 "is another", "already locked", "lock held", "failed to obtain lock", "failed to obtain node lock",
                 "lock timeout", "locknotavailable", "deadlock detected", "could not obtain lock"),
    ),
    OutputCause(
        kind=CauseKind.CONNECTION_LIMIT,
        cause="it reached a connection or rate limit",
        command="orca ps",
        phrases=("too many connections", "too many clients", "max number of clients", "too many requests",
                 "remaining connection slots", "rate limit*", "connection pool", "status 429", "error 429",
                 "quota exceeded", "throttl*", "worker_connections are not enough",
                 "queuepool limit", "returned 429"),
    ),
    OutputCause(
        kind=CauseKind.OPEN_FILES_LIMIT,
        cause="it reached its limit of open files or connections",
        command=_LOGS,
        phrases=("too many open files", "emfile", "enfile", "file descriptor limit", "ulimit -n"),
    ),
    OutputCause(
        kind=CauseKind.PROCESS_LIMIT,
        cause="it reached its limit of processes or threads",
        command="orca stats {name}",
        phrases=("can't start new thread", "cannot fork", "can't fork", "could not fork", "fork() failed",
                 "fork: retry", "fork: resource temporarily unavailable", "unable to create native thread",
                 "pthread_create", "failed to create new os thread", "fork failed"),
    ),
    OutputCause(
        kind=CauseKind.CORRUPT_DATA,
        cause="its data is corrupt",
        command=_LOGS,
        phrases=("corrupt*", "malformed", "checksum mismatch", "checksum error", "invalid checksum", "wrong signature",
                 "bad file format", "is not a database", "unexpected eof", "invalid magic", "internal error in rdb",
                 "could not locate a valid checkpoint", "bad magic", "truncated", "datacorrupted", "indexcorrupted",
                 "invalid page in block"),
    ),
    OutputCause(
        kind=CauseKind.WRONG_ARCHITECTURE,
        cause="its image was built for a different CPU architecture",
        command="orca nodes",
        phrases=("exec format error", "illegal instruction", "cannot execute binary file", "wrong elf class",
                 "cpu does not support", "incompatible architecture",
                 "1: elf", "1: syntax error: word unexpected"),  # a shell that was handed a foreign binary
    ),
    OutputCause(
        kind=CauseKind.APPLICATION_ERROR,
        cause="its code fails with an exception or a crash",
        command=_LOGS,
        phrases=("typeerror", "attributeerror", "nullpointerexception", "nil pointer", "undefined method",
                 "nomethoderror", "nameerror", "indexerror", "referenceerror", "assertionerror", "assertion failed",
                 "zerodivisionerror", "segmentation fault", "index out of range", "indexoutofboundsexception",
                 "undefined function", "is not a function", "unboundlocalerror", "recursionerror", "panicked at",
                 "cannot read propert*", "uncaught typeerror", "illegalstateexception", "unwrap()", "syntaxerror",
                 "keyerror", "valueerror", "indentationerror", "notimplementederror", "failed to find attribute"),
    ),
)  # fmt: skip
