"""Test a model for `orca model get`: `python -m node.alerts.local_model.check_process FILE MEMORY_BYTES_MAX`.

The last line of its output is a `ModelReport` in JSON. It is a program because the CLI must not import a node's code.
"""

import math
import random
import sys

import msgspec
import trio

from node.alerts.local_model.driver import LocalModel
from node.core.clock.real_clock import SystemClock
from orca.config import AiSection


async def _main(file: str, memory_bytes_max: int) -> None:
    config = AiSection(model=file, memory_bytes_max=memory_bytes_max)
    model = LocalModel(config, SystemClock(), random.Random())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        report = await model.report(math.inf)  # the driver kills a process that hangs
        nursery.cancel_scope.cancel()
    sys.stdout.write(msgspec.json.encode(report).decode())


if __name__ == "__main__":
    trio.run(_main, sys.argv[1], int(sys.argv[2]))
