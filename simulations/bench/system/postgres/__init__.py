"""A replicated Postgres under faults, beside Patroni, and its throughput: `python -m simulations.bench postgres`."""
