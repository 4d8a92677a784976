"""`python -m tests.system.dashboard.separate_hosts ARGS`: Orca, with each node counted as a host of its own.

Nodes on the loopback interface share a disk, so Orca would make none of them the standby of another.
"""

import sys

from consensus.state.queries.witnesses import machine_of as real_machine_of
from orca.cli.main import main

PROGRAM = ("tests.system.dashboard.separate_hosts",)

if __name__ == "__main__":
    # The process is forked from one in which other modules have already imported the function.
    for module in list(sys.modules.values()):
        if vars(module).get("machine_of") is real_machine_of:
            module.machine_of = lambda node: node.id
    main()
