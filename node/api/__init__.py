"""The HTTP API framework: serves `/v1` over TCP and on a unix socket in the data directory.

*Routes* belong to the features. Each declares methods of its `endpoints/` classes with `@route` (`routing.py`) and
returns them from its `setup.py`; the agent passes them all to `dispatcher.py`. Routing, validation, authorization, the
OpenAPI document and the page at `/` all derive from these declarations, so they cannot disagree. A handler takes a
validated `Call`, delegates to its feature, and returns a struct from `orca.model`, a stream or an upgrade.

*Errors* all pass through `error_responses.py`. An `OrcaError` responds with its own status and `{"error": …}`. Any
other exception is logged and becomes 500 `internal`; the node keeps running. Once a stream's headers are sent, an error
is its last line (`{"error": …}`) or last event (`error`).

*Input* is validated strictly. These are rejected: unknown or duplicate query parameters, unknown body fields, wrong
content types, oversized bodies (JSON 8 MiB, blobs 256 MiB, builds 4 GiB; the last two are streamed), and JSON that is
truncated, too deeply nested or not UTF-8.

*Streams* (`/v1/watch`, `/v1/events`, `/v1/logs`, builds, exec) release their resources as soon as the client
disconnects. Server-sent events include a keep-alive at least every 15 s.

*Authentication* (`authentication.py`) identifies the caller by a bearer token (the state stores its hash; git sends it
as a password), by the uid on the unix socket (the node's owner and root are admins), by the user behind a loopback
connection (`local_access/`), or by the identity that another node forwards. A token takes precedence.
`browser_guard.py` stops web pages from exploiting loopback trust. `auth_throttle.py` rate-limits failures by address
and never blocks a valid token. For the dashboard's domain, the ingress forwards requests to a second loopback port, on
which everybody needs a token.

*The dashboard* (`dashboard/`) is a client of this API. Its sessions stand for the caller who signed in.

*Authorization*: every route must declare a `Permission` (`permissions.py`). The dispatcher checks the role, and the
projects in the path and query, before it reads the body. Handlers check what only they can see (the specs of a deploy,
the project of a replica) and filter lists. A stream closes within two seconds of its token's revocation
(`stream_revocation.py`).

*Audit*: the state machine audits Raft commands. `audit_writer.py` records other actions (exec, builds, gossip) and
rejected changes, aggregating floods.

*Any node* can respond, because each has the replicated state. Requests for another node's logs, metrics, exec or events
are forwarded over the mesh (`peer_client.py`) with the caller's identity (`forwarded_identity.py`). That node
authorizes the caller again against its own state and never forwards further. Every wait has a timeout; an unreachable
node is listed in the response with the age of its last known state.
"""
