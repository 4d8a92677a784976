"""Image pulls, builds and missing images on a real engine."""

import io
import os
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from node.runtime.docker.image import durability as image_durability
from node.runtime.interface import Workload
from orca.errors import ImageNotFoundError, RuntimeFailedError
from orca.model.images.build_request import ImageBuild
from orca.model.spec.service import PullPolicy
from tests.process.node.runtime.docker_subject import DockerSubject, docker_subject, pinned_workload
from tests.support.contracts.runtime import PATIENCE_S, ignore_progress, launch, running
from tests.support.images import busybox_tar, docker, ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
    pytest.mark.long,
]


@pytest.fixture
def subject() -> Iterator[DockerSubject]:
    ensure_image()
    with docker_subject() as made:
        yield made


async def test_missing_image_is_named_in_the_error(subject: DockerSubject) -> None:
    runtime = subject.make()
    never = subject.workload(source={"image": "orca-test-nothing", "pull": PullPolicy.NEVER})
    async with running(runtime):
        with pytest.raises(ImageNotFoundError, match="orca-test-nothing:latest") as refused:
            await runtime.prepare(never, ignore_progress)
        assert "docker load" in refused.value.hint
        with pytest.raises(ImageNotFoundError, match="nobody/nothing:9") as refused:
            await runtime.prepare(subject.unpreparable()[0], ignore_progress)
        assert refused.value.hint
        with pytest.raises(ImageNotFoundError, match="orca-test-nothing"):
            await runtime.create(never)


@pytest.mark.medium
@pytest.mark.parametrize("has_other_name", [False, True])
async def test_image_that_was_not_synced_before_a_crash_is_fetched_again(
    subject: DockerSubject, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_other_name: bool
) -> None:
    name, other, archive = f"orca-test-{subject.project}:1", f"mine-{subject.project}:1", tmp_path / "image.tar"
    docker("import", "--change", f"LABEL t={name}", "-", name, stdin=bytes(1024))
    docker("save", "--output", str(archive), name)
    inspector = subject.make()
    async with running(inspector):
        workload = pinned_workload(subject, name, (await inspector.inventory.inspect(name)).fingerprint)
    docker("rmi", name)
    data, crashed, was_present = tmp_path / "data", tmp_path / "crashed", []
    data.mkdir()

    async def prepare(directory: Path) -> None:
        async def pieces():
            yield archive.read_bytes()

        async def borrow(image, _pin, _progress) -> None:
            was_present.append(bool(await runtime.inventory.inspect(image)))
            await runtime.movable_images.load(image, pieces())

        runtime = subject.make(spool_dir=directory)
        runtime.images.use_cluster(borrow, None)
        async with running(runtime):
            await runtime.prepare(workload, ignore_progress)

    try:
        with monkeypatch.context() as patch:
            patch.setattr(image_durability, "_sync", lambda _: shutil.copytree(data, crashed))
            await prepare(data)
        await prepare(data)
        assert was_present == [False]
        if has_other_name:
            docker("tag", name, other)
        await prepare(crashed)
        await prepare(crashed)
        assert was_present == [False, True, has_other_name]
    finally:
        docker("rmi", "-f", docker("images", "-q", name).strip())


@pytest.mark.medium
async def test_container_whose_layer_list_was_lost_in_a_power_cut_is_replaced(subject: DockerSubject) -> None:
    if docker("info", "--format", "{{.Driver}}").strip() != "overlay2" or os.geteuid() != 0:
        pytest.skip("needs root and the overlay2 driver")
    runtime, workload = subject.make(), subject.serving()
    listing = ("ps", "--all", "--quiet", "--filter", f"label=orca.allocation={workload.allocation}")
    async with running(runtime):
        await runtime.create(workload)
        (broken,) = docker(*listing).split()
        upper = docker("inspect", "--format", "{{.GraphDriver.Data.UpperDir}}", broken).strip()
    Path(upper).with_name("lower").write_bytes(b"")
    restarted = subject.make()
    async with running(restarted):
        await launch(restarted, workload)
        (replacement,) = docker(*listing).split()
        assert replacement != broken


async def test_build_streams_step_output_and_creates_the_image(subject: DockerSubject, tmp_path: Path) -> None:
    tag = f"orca-test-{subject.project}:built"
    dockerfile = 'FROM scratch\nARG WORD=none\nCOPY root /\nENV WORD=$WORD\nRUN ["/bin/busybox", "echo", "building"]\n'
    context = busybox_tar(dockerfile=dockerfile)
    (tmp_path / "context.tar").write_bytes(context)
    runtime = subject.make()
    request = ImageBuild(tag=tag, args={"WORD": "spoken"})
    try:
        async with running(runtime):
            for tar in (tmp_path / "context.tar", io.BytesIO(context)):
                with trio.fail_after(60):
                    async with runtime.build(tar, request) as lines:
                        printed = [line async for line in lines]
                assert any("COPY root" in line for line in printed)
                assert any(tag in line for line in printed)
        env = docker("image", "inspect", "--format", "{{.Config.Env}}", tag)
        assert "WORD=spoken" in env
    finally:
        docker("rmi", "-f", tag)


async def test_failed_build_reports_the_step_and_reason(subject: DockerSubject) -> None:
    runtime = subject.make()
    tag = f"orca-test-{subject.project}:broken"
    context = busybox_tar(dockerfile=f'FROM scratch\nLABEL t={tag}\nCOPY root /\nRUN ["/bin/busybox", "false"]\n')

    async def build(request: ImageBuild) -> None:
        with trio.fail_after(60):
            async with runtime.build(io.BytesIO(context), request) as lines:
                async for _ in lines:
                    pass

    async with running(runtime):
        with pytest.raises(RuntimeFailedError, match=r"busybox false.*exit code: 1"):
            await build(ImageBuild(tag=tag))
        with pytest.raises(RuntimeFailedError, match=r"(?i)dockerfile"):
            await build(ImageBuild(tag=tag, dockerfile="Elsewhere"))
    docker("image", "prune", "-f", "--filter", f"label=t={tag}")  # what the steps before the failing one left


async def test_waiters_of_one_image_share_one_pull(subject: DockerSubject) -> None:
    runtime = subject.make()
    errors: list[str] = []
    all_wait = trio.Event()

    async def refuse(client: trio.SocketStream) -> None:
        """A registry that is so slow that nobody comes when the pull is over."""
        await all_wait.wait()
        await client.aclose()

    async def prepare(workload: Workload) -> None:
        try:
            await runtime.prepare(workload, ignore_progress)
        except ImageNotFoundError as error:
            errors.append(error.message)

    async with running(runtime), trio.open_nursery() as registry:
        listeners = await registry.start(partial(trio.serve_tcp, refuse, 0, host="127.0.0.1"))
        image = f"127.0.0.1:{listeners[0].socket.getsockname()[1]}/nobody/nothing:9"
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(prepare, subject.workload(source={"image": image}))
            with trio.fail_after(PATIENCE_S):
                while sum(len(pull.listeners) for pull in runtime.images._pulls.values()) < 5:  # noqa: ASYNC110
                    await trio.sleep(0.01)
            all_wait.set()
        registry.cancel_scope.cancel()
        assert runtime.calls.counts["registry_auth"] == 1
    assert len(errors) == 5


async def test_image_without_a_shell_is_told_from_one_with(subject: DockerSubject) -> None:
    empty = f"orca-test-{subject.project}:empty"
    docker("import", "-", empty, stdin=bytes(1024))
    runtime = subject.make()
    async with running(runtime):
        inventory = runtime.inventory
        found = [await inventory.has_shell(await inventory.inspect(name)) for name in (ensure_image(), empty)]
    docker("rmi", empty)  # which would fail if a container were left
    assert found == [True, False]
