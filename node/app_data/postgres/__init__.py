"""Make the local member of each replicated Postgres database follow its group (`consensus.postgres`).

A member's container runs `supervisor.sh` as its entrypoint (`container`). That runs the server, `pg_basebackup` or
`pg_rewind`, one at a time and only when told to, so a server keeps its role while the daemon is down and has none after
a restart. The daemon does all else through one exec session (`shell`), with the image's own `psql` (`server_client`).
`observer` gathers what it finds, and `driver` runs the loop.

`member` decides what happens next, without I/O. It asks:

- `server_health` whether a new client can commit, or whether Orca merely cannot tell;
- `primary_watch` what a standby finds as a client of the primary, which depends on nothing else on that host;
- `startup_check` whether a primary still has all that its standbys got from it;
- `maintenance` what needs repair.

Orca's settings live in memory. Apart from a role and one small file, the primary's data is that of a plain server.
"""
