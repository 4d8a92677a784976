"""Common causes of program failure, with the log phrases that indicate each. No I/O.

The phrases come from operating systems, languages and servers, in lower case. A strong phrase identifies the cause; a
weak one also occurs with other causes. A log line is not proof, so these are only possible causes.
"""

from typing import Final

import msgspec


class OutputCause(msgspec.Struct, frozen=True, kw_only=True):
    """A possible cause. `cause` completes "it failed because"; `command` is the next step (`{name}` is the service).

    `label` is the most common name of the cause. The local model scores it, so changing it affects accuracy.
    """

    key: str
    label: str
    cause: str
    command: str
    strong: tuple[str, ...]
    weak: tuple[str, ...] = ()


_HISTORY: Final = "orca history {name}"
_LOGS: Final = "orca logs {name} --tail 50"
CATALOGUE: Final = (
    OutputCause(
        key="port-taken",
        label="port already in use",
        cause="its port is in use by another program",
        command="orca ps",
        strong=("address already in use", "address in use", "eaddrinuse", "port is already", "port already in use"),
        weak=("cannot bind", "could not bind", "failed to bind", "failed listening", "cannot listen", "in use"),
    ),
    OutputCause(
        key="dependency-away",
        label="service unreachable",
        cause="a dependency is unreachable",
        command="orca status",
        strong=("connection refused", "econnrefused", "no route to host", "network is unreachable", "ehostunreach"),
        weak=("could not connect", "cannot connect", "unable to connect", "failed to connect", "connection reset",
              "cannot reach", "econnreset", "unavailable", "broken pipe", "server has gone away", "connection closed"),
    ),
    OutputCause(
        key="dependency-slow",
        label="timeout",
        cause="a dependency timed out",
        command="orca stats --traffic",
        strong=("timed out", "deadline exceeded", "etimedout", "timeout expired", "timeouterror", "timeout exceeded"),
        weak=("timeout", "slow query", "took too long"),
    ),
    OutputCause(
        key="name-unknown",
        label="unknown host name",
        cause="a host name cannot be resolved",
        command=_HISTORY,
        strong=("name or service not known", "no such host", "enotfound", "could not resolve", "host not found",
                "could not translate host name", "temporary failure in name resolution", "name does not resolve",
                "nodename nor servname", "unknownhostexception", "eai_again", "getaddrinfo failed", "unknown host"),
        weak=("resolve", "dns", "getaddrinfo"),
    ),
    OutputCause(
        key="login-refused",
        label="authentication failed",
        cause="its credentials were rejected",
        command="orca secrets ls",
        strong=("authentication failed", "access denied for user", "unauthorized", "wrongpass", "noauth",
                "invalid password", "invalid username", "invalid credentials", "bad credentials", "login failed",
                "invalid api key", "invalid token", "authentication required", "permission denied (publickey",
                "token has expired", "status 401", "error 401", "403 forbidden", "http error 403", "status 403"),
        weak=("authentication", "credentials", "password", "accessdenied", "forbidden"),
    ),
    OutputCause(
        key="setting-missing",
        label="missing setting",
        cause="a required setting is missing",
        command=_HISTORY,
        strong=("environment variable", "is not set", "must be set", "not configured", "missing required",
                "is required but", "env var", "<frozen os>", "environ[", "in `fetch': key not found",
                "undefined environment", "set the variable", "no value for", "must specify", "is not defined in env"),
        weak=("keyerror", "key not found", "required", "missing"),
    ),
    OutputCause(
        key="config-mistake",
        label="invalid configuration",
        cause="its configuration is invalid",
        command=_HISTORY,
        strong=("bad directive", "unknown directive", "config file error", "invalid configuration", "unknown keyword",
                "unrecognized configuration", "unknown variable", "unknown option", "unrecognized option",
                "error parsing", "failed to parse", "parsing error", "parse error", "error in configuration",
                "errors in configuration", "error(s) found in configuration", "configuration error",
                "invalid value for", "unknown configuration", "tomldecodeerror", "yaml:", "yaml.", "jsondecodeerror",
                "unexpected token",
                "unknown field", "invalid argument to", "unknown setting", "contains errors", "bad option"),
        weak=("configuration", "config", "syntax error", "unknown", "invalid", ".conf", ".cfg", "toml"),
    ),
    OutputCause(
        key="library-missing",
        label="missing library",
        cause="a required library or module is missing from its image",
        command=_HISTORY,
        strong=("no module named", "modulenotfounderror", "cannot find module", "err_module_not_found",
                "cannot load such file", "error while loading shared libraries", "error loading shared library",
                "classnotfoundexception", "noclassdeffounderror", "could not find or load main class", "importerror",
                "cannot find package", "module not found", "undefined symbol", "symbol not found"),
    ),
    OutputCause(
        key="file-missing",
        label="file not found",
        cause="a required file or command is missing",
        command=_HISTORY,
        strong=("no such file or directory", "enoent", "filenotfound", "file not found", "does not exist: /",
                "failed opening required", "failed to open stream", "not found: /", "command not found",
                "executable file not found", ": not found"),
        weak=("cannot open", "could not open", "cannot load certificate"),
    ),
    OutputCause(
        key="permission",
        label="permission denied",
        cause="it lacks permission for a file, directory or port",
        command=_HISTORY,
        strong=("permission denied", "eacces", "operation not permitted", "eperm", "permissionerror",
                "read-only file system", "erofs", "wrong ownership", "has wrong ownership", "accessdeniedexception",
                "invalid permissions", "must be owned by", "not writable", "cannot be run as root"),
        weak=("ownership", "read-only", "readonly", "permissions"),
    ),
    OutputCause(
        key="disk-full",
        label="disk full",
        cause="the disk it writes to is full",
        command="orca doctor",
        strong=("no space left on device", "enospc", "disk full", "disk is full", "disk quota exceeded", "edquot",
                "not enough space", "insufficient disk"),
        weak=("short write",),
    ),
    OutputCause(
        key="memory-inside",
        label="out of memory",
        cause="it ran out of memory within its own limit",
        command="orca stats {name} --since 1h",
        strong=("out of memory", "outofmemory", "memoryerror", "cannot allocate memory", "enomem", "bad_alloc",
                "allowed memory size", "failed to allocate memory", "allocation failed", "memory exhausted",
                "can't allocate", "java heap space"),
        weak=("heap", "memory"),
    ),
    OutputCause(
        key="certificate",
        label="invalid certificate",
        cause="a certificate is untrusted or has expired",
        command="orca doctor",
        strong=("certificate verify failed", "certificate has expired", "x509", "self-signed certificate",
                "self signed certificate", "unable to get local issuer", "certificate_verify_failed",
                "cert_has_expired", "unknown ca", "certificate is not yet valid", "pkix path", "sslhandshakeexception",
                "certificate is not valid", "err_tls_cert", "hostname mismatch"),
        weak=("certificate", "ssl", "tls", "handshake"),
    ),
    OutputCause(
        key="schema",
        label="outdated database schema",
        cause="its database has an unexpected version or schema",
        command=_LOGS,
        strong=("no such table", "no such column", "unknown column", "undefined table", "undefined column",
                "unknown database", "not compatible with this version", "incompatible with server", "pending migration",
                "migrations are pending", "database files are incompatible", "initialized by", "run migrations",
                "unknown table", "schema version", "no such index", "schema mismatch", "relation \"", "column \""),
        weak=("migration", "schema", "relation", "column", "table", "upgrade"),
    ),
    OutputCause(
        key="locked",
        label="already running",
        cause="its data is locked by another replica",
        command="orca ps {name}",
        strong=("lock file", "lockfile", "could not lock", "unable to lock", "cannot lock", "already running",
                "resource temporarily unavailable", "blockingioerror", "database is locked", "unable to acquire lock",
                "is another", "already locked", "lock held", "failed to obtain lock", "failed to obtain node lock"),
        weak=("lock", "another process", "locked"),
    ),
    OutputCause(
        key="too-many",
        label="too many requests",
        cause="it hit a dependency's connection or rate limit",
        command="orca ps",
        strong=("too many connections", "too many clients", "max number of clients", "too many requests",
                "remaining connection slots", "rate limit", "connection pool", "status 429", "error 429",
                "max_connections", "quota exceeded", "throttl"),
        weak=("connection slots", "exhausted"),
    ),
    OutputCause(
        key="open-files",
        label="too many open files",
        cause="it reached its limit of open files or connections",
        command=_LOGS,
        strong=("too many open files", "emfile", "enfile", "file descriptor limit", "ulimit -n"),
    ),
    OutputCause(
        key="data-damaged",
        label="corrupt data",
        cause="its data is corrupt",
        command=_LOGS,
        strong=("corrupt", "malformed", "checksum mismatch", "checksum error", "invalid checksum", "wrong signature",
                "bad file format", "is not a database", "unexpected eof", "invalid magic", "internal error in rdb",
                "could not locate a valid checkpoint", "bad magic", "truncated"),
        weak=("checksum", "repair", "rdb"),
    ),
    OutputCause(
        key="wrong-processor",
        label="wrong processor",
        cause="its image was built for a different CPU architecture",
        command="orca nodes",
        strong=("exec format error", "illegal instruction", "cannot execute binary file", "wrong elf class",
                "cpu does not support", "incompatible architecture"),
    ),
    OutputCause(
        key="program-mistake",
        label="bug in the code",
        cause="the program has a bug",
        command=_LOGS,
        strong=("typeerror", "attributeerror", "nullpointerexception", "nil pointer", "undefined method",
                "nomethoderror", "nameerror", "indexerror", "referenceerror", "assertionerror", "assertion failed",
                "zerodivisionerror", "segmentation fault", "index out of range", "indexoutofbounds", "syntaxerror",
                "undefined function", "is not a function", "unboundlocalerror", "recursionerror", "panicked at",
                "cannot read propert", "uncaught typeerror", "illegalstateexception", "unwrap()"),
        weak=("traceback", "panic:", "uncaught", "unhandled", "valueerror", "exception", "bug"),
    ),
)  # fmt: skip
