"""A container that started on a full disk counts as running, although Docker lists it as stopped."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from node.workloads.singletons.watchdog import Engine
from orca.model.spec.service import MountSpec
from tests.process.node.runtime.docker_subject import docker_subject
from tests.support.contracts.runtime import running
from tests.support.images import DEFAULT_SOCKET, docker, ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]


def start_on_a_full_disk(container, scratch):
    """Give the container's directory one page more at a time, until it starts but its state cannot be saved."""
    directory = Path(docker("info", "--format", "{{.DockerRootDir}}").strip(), "containers", container)
    shutil.copytree(directory, scratch)
    for pages in range(1, 20):
        subprocess.run(["mount", "-t", "tmpfs", "full", directory], check=True)
        try:
            shutil.copytree(scratch, directory, dirs_exist_ok=True)
            size = shutil.disk_usage(directory).used + 4096 * pages
            subprocess.run(["mount", "-o", f"remount,size={size}", directory], check=True)
            if not subprocess.run(["docker", "start", container], capture_output=True, check=False).returncode:
                return
        finally:
            if directory.is_mount():  # Docker unmounts it after a failed start
                subprocess.run(["umount", "--lazy", directory], check=True)


async def test_writer_that_started_on_a_full_disk_is_found(tmp_path):
    ensure_image()
    with docker_subject() as subject:
        workload = subject.shell("sleep 600", mounts=(MountSpec(source="data", target="/data"),))
        label = f"orca.allocation={workload.allocation}"
        async with running(runtime := subject.make()):
            await runtime.create(workload)
            container = docker("ps", "--all", "--quiet", "--no-trunc", "--filter", f"label={label}").strip()
            start_on_a_full_disk(container, tmp_path / "state")
            assert not docker("ps", "--quiet", "--filter", f"label={label}").strip()
            assert container in {one.container for one in await runtime.volume_paths.mounts()}
            assert list(await runtime.volume_data.writers(subject.project, "data")) == [container[:12]]
            assert [one.is_running for one in await runtime._watch.list_containers()] == [True]
            assert Engine(f"unix://{DEFAULT_SOCKET}", ()).containers(workload.allocation) == [(container, "running")]
