"""The Orca daemon that runs on each host.

Its packages form layers. A package may import only from lower layers (enforced by import-linter, see pyproject.toml):

1. `agent`: the process and the composition root.
2. `services`, `alerts`: what users deploy and what they are alerted to.
3. `workloads`, `ingress`, `monitoring`: run replicas, route traffic to them, observe them.
4. `app_data`: volumes, failover, history and backups.
5. `network`: connections between services on different hosts.
6. `cluster`, `proxy`: membership, replication and trust; the HTTP data path.
7. `feature`: the interface between the agent and each package's `setup.py`.
8. `store`, `mesh`, `runtime`, `api`: storage, node-to-node transport, Docker and WebAssembly, the HTTP server.
9. `core`: shared types and helpers.
"""
