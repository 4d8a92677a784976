"""The fake runtime satisfies the runtime contract, on real sockets."""

from node.runtime.interface import InstanceExited
from tests.support.contracts.runtime import RuntimeContract, launch, running
from tests.unit.node.runtime.test_fake import FakeSubject, subject

__all__ = ["subject"]


class TestFakeRuntime(RuntimeContract):
    pass


async def test_outside_kills_and_removals_are_published(subject: FakeSubject) -> None:
    workload = subject.serving()
    runtime = subject.make()
    async with running(runtime) as recorder:
        await launch(runtime, workload)
        subject.engine.kill(workload.allocation, is_oom_killed=True)
        assert (await recorder.wait_for(InstanceExited, workload.allocation)).is_oom_killed
        subject.engine.vanish(workload.allocation)
        assert await runtime.list_instances() == ()
