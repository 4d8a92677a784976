"""Parse service files into specs, or raise one error that lists every problem. No I/O, except in its file readers.

TOML service files (`[[service]]` tables) and Compose files share one pipeline:

1. `toml_parser` or `yaml_parser` builds a `parse_tree` in which every value has a line number.
   `compose.assembly` merges the files of a Compose project into one tree.
2. A reader (`service_file`, `compose`) walks it with `typed_cursor`, which records problems and continues, so one pass
   finds them all. The reader also records the line that each spec field came from.
3. `service_validation` and `project_validation` check the specs alone, together, and against deployed services. They
   know nothing about files, so the node applies the same checks to API requests.
4. `text_loader` returns specs only if there were no problems.

`shared_settings` reads the keys that a `[[service]]` table has in common with a Compose service's `x-orca` block.

`file_loader` loads from disk: `file_discovery` chooses the files, and `file_reader` passes them to the pipeline. A
module that does I/O says "Blocks" in its first line.

Input is untrusted: a file has at most 1 MiB and 32 nesting levels, and
everything that expands or repeats is charged to the `budget` of the load. Duplicate keys and unknown tags are rejected.

Defaults chosen here:

- A TOML service with a TCP port and no `health` or `readiness` is ready when its first TCP port accepts a connection
  (every 5 s, timeout 2 s, 3 failures). `readiness = false` disables this. `health = "/path"` sets HTTP readiness and
  liveness probes.
- As in Docker, a Compose service without a health check is ready when it runs, and `512m` is 512 MiB. The manual's
  Compose page lists where a Compose service differs.
- A service that publishes a host port is updated stop-first, because two replicas cannot bind the same port.
- A Wasm service with a route and no port gets port 80, which only the proxy sees.
- `${secrets.NAME}` in `env` and `{ secret = "NAME" }` in `files` refer to a project secret, or else a cluster
  secret. The node rejects a deploy that refers to a missing secret. Compose secrets with `file`, `content` or
  `environment` are stored in the project before the deploy; `external: true` refers to an existing secret.

This module imports nothing, because a node always needs validation but needs the readers only when it receives a file.
"""
