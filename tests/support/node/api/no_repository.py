"""The repository operations of a fake node, whose cluster has no repository."""

from pathlib import Path

import trio

from node.app_data.backups.repository.api_operations import RepositoryOperations
from node.app_data.backups.repository.runner import RepositoryRunner


def no_repository(fake):
    runner = RepositoryRunner(
        cluster="c-test",
        node="n-a",
        directory=Path("/nonexistent"),
        proposer=fake.admitted.proposer,
        secrets=fake.secrets,
        peers=None,
        live_nodes=list,
        prepare=None,
        catch_up=trio.lowlevel.checkpoint,
        record_event=None,
    )
    return RepositoryOperations(runner, fake.volumes)
