"""When `orca exec`, `run` and `cp` end in a project that fails over, and when they warn."""

import contextlib

import pytest
import trio
from msgspec.structs import replace

from node.runtime.interface import LogStream
from node.workloads.operator_writes import PATIENCE_S, OperatorWrites, confirmed_session
from orca.errors import NotAvailableError
from orca.model.replicas.allocation import DesiredStatus
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

OUTPUT = (LogStream.STDOUT, b"INSERT 0 1\n")


class Command:
    """It closes its output a second before it exits."""

    def __init__(self, history):
        self._history = history
        self._output = [OUTPUT]

    async def receive(self):
        return self._output.pop() if self._output else None

    async def exit_code(self):
        await trio.sleep(1)
        self._history.append("exit")
        return 3


class Project:
    def __init__(self):
        self.world = FailoverWorld.running(app(), replace(app("site", failover=None), project="other"), schema=6)
        self.history = []
        self.has_standby = True

    async def confirm(self, hold):
        self.history.append(hold)
        if not self.has_standby:
            raise NotAvailableError("the data of shop is not confirmed: no standby has it")

    def begin(self, service="shop/web"):
        (placed,) = self.world.state.allocations_of(service)
        return OperatorWrites.begin(self.world.state, placed.id, self.confirm)

    async def run(self, writes):
        async with confirmed_session(contextlib.nullcontext(Command(self.history)), writes, has_tty=False) as session:
            output = []
            while (piece := await session.receive()) is not None:
                output.append(piece)
            return output, await session.exit_code()


@pytest.fixture
def project(autojump_clock):
    return Project()


async def test_confirmation_follows_the_exit_and_is_that_of_the_ownership_at_the_start(project):
    group = project.world.group
    writes = project.begin()
    project.world.state.failover["shop"] = replace(group, epoch=group.epoch + 1)

    assert await project.run(writes) == ([OUTPUT], 3)
    assert project.history == ["exit", replace(group.hold, timeout_s=PATIENCE_S)]


@pytest.mark.parametrize("cause", ["no standby has it", "the replica is being stopped"])
async def test_unconfirmed_command_warns_and_keeps_its_exit_code(project, cause):
    if "standby" in cause:
        project.has_standby = False
    else:
        (placed,) = project.world.state.allocations_of("shop/web")
        project.world.state.allocations[placed.id] = replace(placed, desired=DesiredStatus.STOPPED)

    (first, (stream, warning)), code = await project.run(project.begin())
    assert (first, stream, code) == (OUTPUT, LogStream.STDERR, 3)
    assert warning.decode().startswith(f"warning: the data of shop is not confirmed: {cause}.")


async def test_command_in_a_project_without_failover_does_not_wait(project):
    assert await project.run(project.begin("other/site")) == ([OUTPUT], 3)
    assert project.history == ["exit"]
