"""Bring the data directory of any earlier release into today's format, which is the only one that other code knows.

`migrate` runs at each start, once the directory is locked and before anything else reads it. Each step must:

- recognize its old format by itself, and leave a directory without it as it is;
- delete the old form only once the new one is durable, so that the next start repeats a step that was interrupted;
- write only what the previous release reads too, so that a failed upgrade can go back.

A new field with a default needs no step. The replicated state is not migrated here, because all nodes must do that at
the same log index.
"""

from node.agent.migrations.lmdb_raft_log import move_raft_log_to_file
from node.agent.migrations.previous_logs import archive_previous_logs
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from orca.config import NodeConfig
from orca.timing.clock_rng_ids import Clock


def migrate(directory: DataDirectory, environment: Environment, config: NodeConfig, clock: Clock) -> None:
    """Run every step. Blocks. Raises StoreCorruptError and StoreFullError, which leave the old form in place."""
    move_raft_log_to_file(environment)
    archive_previous_logs(directory.path, config, clock)
