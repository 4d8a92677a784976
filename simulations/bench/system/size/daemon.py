"""The `orca` command, with the tests' fake runtime in place of Docker."""

import math
import runpy
import sys
import time

if __name__ == "__main__":
    # `orca up` keeps structlog from loading Rich, but the imports below come first. It would add to the idle memory.
    sys.modules["rich"] = None

from node.agent import agent
from node.workloads.runtime_factory import Runtimes
from orca.model.spec.service import RuntimeKind
from tests.support.fakes.runtime import FakeEngine, FakeRuntime, Script


class SteadyEngine(FakeEngine):
    """Its replicas never exit, so no call has to scan them. Each answers HTTP on the loopback interface."""

    def __init__(self):
        super().__init__()
        self.default = Script(is_serving=True)

    def settle(self):
        return math.inf

    def wall(self):
        return int(time.time() * 1000)


def with_fake_runtime(*arguments):
    runtimes = Runtimes(*arguments)
    runtimes.by_kind[RuntimeKind.DOCKER] = FakeRuntime(engine=SteadyEngine())
    return runtimes


if __name__ == "__main__":
    agent.Runtimes = with_fake_runtime
    runpy.run_module("orca", run_name="__main__")
