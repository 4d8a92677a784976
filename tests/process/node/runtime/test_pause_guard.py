"""The guard resumes a real container, whatever happens to the process that asked for the pause."""

import signal
import subprocess
import sys

import pytest

from node.runtime.docker import pause_guard
from node.runtime.docker.engine.connection import engine_address
from tests.support.images import docker, ensure_image

pytestmark = pytest.mark.docker


@pytest.fixture(scope="module")
def container():
    name = docker("run", "--detach", "--network", "none", ensure_image()).strip()
    yield name
    docker("rm", "--force", name)


def is_paused(container):
    return docker("inspect", "--format", "{{.State.Paused}}", container).strip() == "true"


def guard(limit_s, *containers):
    command = [sys.executable, "-I", "-S", pause_guard.__file__, engine_address(None).url, str(limit_s), *containers]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_guard_resumes_the_container_when_its_input_closes(container):
    with guard(600, container) as process:
        assert process.stdout.readline() == "paused\n"
        process.send_signal(signal.SIGTERM)
        assert is_paused(container)
    assert (process.returncode, is_paused(container)) == (0, False)


def test_guard_resumes_at_the_time_limit_and_reports_it(container):
    with guard(0.1, container) as process:
        assert (process.wait(60), is_paused(container)) == (pause_guard.EXPIRED, False)


def test_guard_reports_a_container_resumed_by_something_else(container):
    with guard(600, container) as process:
        process.stdout.readline()
        docker("unpause", container)
        assert "resumed or stopped by something else" in process.communicate()[1]
    assert process.returncode == 1


def test_failed_pause_resumes_the_others(container):
    with guard(600, container, "no-such-container") as process:
        assert (process.wait(60), process.stdout.read(), is_paused(container)) == (1, "", False)


def test_pause_of_a_killed_guard_is_undone_but_a_user_pause_stays(container):
    with guard(600, container) as process:
        process.stdout.readline()
        process.kill()
    with guard(600, container) as process:
        process.communicate()
    assert (process.returncode, is_paused(container)) == (0, True)
    with guard(0, container) as process:
        process.communicate()
    assert not is_paused(container)
