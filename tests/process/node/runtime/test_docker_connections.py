"""The connections to the engine do not grow with the number of containers that a node has had."""

from pathlib import Path

import pytest
import trio

from tests.process.node.runtime.docker_subject import docker_subject
from tests.support.contracts.runtime import running
from tests.support.images import ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
]
CYCLES = 6


def open_descriptors():
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_open_descriptors_level_off_as_containers_come_and_go():
    await trio.to_thread.run_sync(ensure_image)
    with docker_subject() as subject:
        async with running(runtime := subject.make()):
            await runtime.create(subject.shell("true"))  # keeps the network
            before = open_descriptors()
            for _ in range(CYCLES):
                await runtime.create(workload := subject.shell("true"))
                await runtime.remove(workload.allocation)
            assert open_descriptors() - before < CYCLES
