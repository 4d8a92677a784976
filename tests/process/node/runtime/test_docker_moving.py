"""Image export and import on a real engine, as used for transfers between nodes."""

from collections.abc import Iterator
from contextlib import aclosing

import pytest

from node.workloads.images.transfer_layer_deduplication import without_base_layers
from orca.errors import ImageNotFoundError
from tests.process.node.runtime.docker_subject import DockerSubject, docker_subject, pinned_workload
from tests.support.contracts.runtime import ignore_progress, running
from tests.support.images import docker, ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
]


@pytest.fixture
def subject() -> Iterator[DockerSubject]:
    ensure_image()
    with docker_subject() as made:
        yield made


async def test_missing_pinned_image_is_loaded_from_another_node(subject):
    tag = f"orca-test-{subject.project}:moved"
    docker("import", "--change", f"LABEL t={tag}", "-", tag, stdin=bytes(1024))
    runtime = subject.make()

    async def refuse(_image, _pin, _progress):
        return "n-2: it does not have it"

    async def borrow(image, _pin, _progress):
        async def pieces():
            for piece in saved:
                yield piece

        await runtime.movable_images.load(image, pieces())

    try:
        async with running(runtime):
            workload = pinned_workload(subject, tag, (await runtime.inventory.inspect(tag)).fingerprint)
            async with runtime.movable_images.save(tag) as pieces:
                saved = [piece async for piece in pieces]
            docker("rmi", tag)

            runtime.images.use_cluster(refuse, None)
            with pytest.raises(ImageNotFoundError, match=r"no other node .* \(n-2: it does not"):
                await runtime.prepare(workload, ignore_progress)

            runtime.images.use_cluster(borrow, None)
            await runtime.prepare(workload, ignore_progress)
            assert await runtime.inventory.inspect(tag) is not None
    finally:
        docker("rmi", "-f", docker("images", "-q", tag).strip() or tag)


async def test_image_loads_without_the_layers_that_the_engine_has(subject):
    tag, runtime = f"orca-test-{subject.project}:delta", subject.make()
    docker("run", "--name", subject.project, "--network", "none", ensure_image(), "sh", "-c", f"echo {tag} > /new")
    docker("commit", subject.project, tag)
    docker("rm", subject.project)
    try:
        async with running(runtime):
            layers = (await runtime.inventory.inspect(tag)).layers
            async with (
                runtime.movable_images.save(tag) as whole,
                aclosing(without_base_layers(whole, len(layers) - 1)) as reduced,
            ):
                archive = b"".join([chunk async for chunk in reduced])
            assert len(archive) < 100_000, "busybox alone is larger"
            docker("rmi", tag)
            is_classic = "io.containerd" not in docker("info", "--format", "{{.DriverStatus}}")
            assert await runtime.inventory.count_base_layers(layers) == (len(layers) - 1 if is_classic else 0)

            async def chunks():
                yield archive

            await runtime.movable_images.load(tag, chunks())
        assert docker("run", "--rm", "--network", "none", tag, "cat", "/new").strip() == tag
    finally:
        docker("rmi", "-f", tag)
