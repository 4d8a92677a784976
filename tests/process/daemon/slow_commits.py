"""`python -m tests.process.daemon.slow_commits ARGS`: Orca whose changes take as long to commit as on a busy disk."""

import trio

from consensus.driver import ReplicaDriver
from orca.cli.main import main

PROGRAM = ("tests.process.daemon.slow_commits",)
DELAY_S = 1.0
propose = ReplicaDriver.propose


async def propose_slowly(*args, **options):
    await trio.sleep(DELAY_S)
    return await propose(*args, **options)


if __name__ == "__main__":
    ReplicaDriver.propose = propose_slowly
    main()
