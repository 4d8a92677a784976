"""OOM kills that the engine misses are found in the kernel log."""

import errno
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from node.runtime.docker import DockerRuntime
from node.runtime.docker.container import kernel_oom_log
from node.runtime.docker.container.kernel_oom_log import KernelOomLog
from node.runtime.docker.engine.response_parser import EngineEvent
from node.runtime.docker.ownership import LABEL_ALLOCATION
from orca.model.ids import AllocationId, ClusterId, NodeId

CONTAINER, OTHER = "a1" * 32, "b2" * 32
ALLOCATION = AllocationId("a-1")


def kill_record(container, cgroup="/system.slice/docker-{}.scope"):
    path = cgroup.format(container)
    return (
        f"6,612,540123456,-;oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=docker-{container}.scope,"
        f"mems_allowed=0,oom_memcg={path},task_memcg={path},task=dd,pid=1412,uid=0\n"
    )


def append(path, text):
    with path.open("a") as file:
        file.write(text)


@pytest.fixture
def kmsg(tmp_path):
    path = tmp_path / "kmsg"
    path.touch()
    return path


@pytest.fixture
def runtime(kmsg, tmp_path):
    """A runtime with one container, whose engine reports exit code 137 without an OOM kill."""
    made = DockerRuntime(ClusterId("c-1"), NodeId("n-1"), Mock(), base_url=f"unix://{tmp_path}/absent")
    inspected = {
        "Id": CONTAINER,
        "Config": {"Labels": {LABEL_ALLOCATION: ALLOCATION}},
        "State": {"Status": "exited", "ExitCode": 137, "OOMKilled": False},
    }
    made._inspect = made._engine.get_json = AsyncMock(return_value=inspected)
    made.calls = Mock(change=AsyncMock(), interruptible=nullcontext)
    made._watch.ping = AsyncMock()
    made._nursery = Mock()
    made._oom_log = KernelOomLog(kmsg)
    made._add(ALLOCATION, CONTAINER, (), {})
    with made._oom_log.following():
        yield made


async def run_until_killed(runtime, kmsg, kernel_writes):
    """Start the container and let it exit. Return whether the exit event and the status report an OOM kill."""
    await runtime.start(ALLOCATION)
    append(kmsg, kernel_writes)
    published = []
    for action in ("start", "die"):
        event = EngineEvent(
            action=action, container=CONTAINER, allocation=ALLOCATION, networks=(), exit_code=137, labels={}
        )
        await runtime._take_event(event, published.append)
    return published[-1].is_oom_killed, (await runtime.status(ALLOCATION)).is_oom_killed


async def test_oom_kill_missed_by_engine_is_reported(runtime, kmsg):
    assert await run_until_killed(runtime, kmsg, kill_record(CONTAINER)) == (True, True)


async def test_oom_kill_in_other_container_is_not_reported(runtime, kmsg):
    assert await run_until_killed(runtime, kmsg, kill_record(OTHER)) == (False, False)


async def test_oom_kill_before_restart_is_not_reported_again(runtime, kmsg):
    await run_until_killed(runtime, kmsg, kill_record(CONTAINER))
    assert await run_until_killed(runtime, kmsg, "") == (False, False)


@pytest.mark.parametrize("cgroup", ["/docker/{}", "/machine.slice/libpod-{}.scope/container"])
def test_cgroup_of_other_driver_is_recognized(kmsg, cgroup):
    log = KernelOomLog(kmsg)
    with log.following():
        append(kmsg, kill_record(CONTAINER, cgroup))
        assert log.has_killed(CONTAINER)


def test_records_from_before_following_are_ignored(kmsg):
    append(kmsg, kill_record(CONTAINER))
    log = KernelOomLog(kmsg)
    with log.following():
        assert not log.has_killed(CONTAINER)


def test_unreadable_log_reports_no_kill(tmp_path):
    log = KernelOomLog(tmp_path / "absent")
    with log.following():
        assert not log.has_killed(CONTAINER)


def test_reading_continues_after_overwritten_records(kmsg, monkeypatch):
    reads = [OSError(errno.EPIPE, ""), kill_record(CONTAINER).encode(), OSError(errno.EAGAIN, "")]
    log = KernelOomLog(kmsg)
    with log.following():
        monkeypatch.setattr(kernel_oom_log, "os", Mock(read=Mock(side_effect=reads)))
        assert log.has_killed(CONTAINER)


def test_victim_limit_drops_oldest(kmsg, monkeypatch):
    monkeypatch.setattr(kernel_oom_log, "VICTIMS_MAX", 1)
    log = KernelOomLog(kmsg)
    with log.following():
        append(kmsg, kill_record(OTHER) + kill_record(CONTAINER))
        assert (log.has_killed(OTHER), log.has_killed(CONTAINER)) == (False, True)
