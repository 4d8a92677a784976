"""The daemon protects itself from the OOM killer, and none of its workers."""

import os
import signal
import subprocess
from pathlib import Path

import psutil
import pytest
import trio
from trio.testing import MockClock

from node.agent import oom_protection
from node.agent.oom_protection import DAEMON_OOM_SCORE
from tests.support.waiting import until


def test_children_and_grandchildren_lose_the_inherited_score_but_not_their_own():
    """Raising a score needs no privilege, so 300 stands for the daemon's."""
    workers = "sh -c 'sleep 600; true' & choom -n 1000 sleep 601 & wait"
    with subprocess.Popen(["choom", "-n", "300", "--", "sh", "-c", workers], start_new_session=True) as daemon:
        try:
            process = psutil.Process(daemon.pid)
            until(lambda: [child.name() for child in process.children(recursive=True)].count("sleep") == 2, "they run")

            oom_protection.reset_descendants(Path(f"/proc/{daemon.pid}"), 300, 400)

            pids = [daemon.pid, *(child.pid for child in process.children(recursive=True))]
            assert sorted(int(Path(f"/proc/{pid}/oom_score_adj").read_text()) for pid in pids) == [300, 400, 400, 1000]
        finally:
            os.killpg(daemon.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("started_with", "daemon", "worker"),
    [(0, DAEMON_OOM_SCORE, 0), (DAEMON_OOM_SCORE, DAEMON_OOM_SCORE, 0), (-500, -500, 0), (200, 200, 200)],
)
def test_daemon_lowers_only_an_unset_score_and_resets_later_workers(
    started_with, daemon, worker, tmp_path, monkeypatch
):
    """A directory stands for /proc, because lowering a real score takes a capability that CI may lack."""
    monkeypatch.setattr(oom_protection, "_PROC", tmp_path)
    own, child = tmp_path / "self/oom_score_adj", tmp_path / "7/oom_score_adj"
    (tmp_path / "self/task/1").mkdir(parents=True)
    own.write_text(f"{started_with}\n")

    async def run_in_place(function, *arguments):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    async def start_worker_later():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(oom_protection.protect_daemon)
            await trio.sleep(60)
            child.parent.mkdir()
            child.write_text(own.read_text())
            (tmp_path / "self/task/1/children").write_text("7 8 ")  # 8 has exited
            await trio.sleep(1.5)
            nursery.cancel_scope.cancel()

    monkeypatch.setattr(trio.to_thread, "run_sync", run_in_place)  # virtual time does not wait for threads
    trio.run(start_worker_later, clock=MockClock(autojump_threshold=0))
    assert (int(own.read_text()), int(child.read_text())) == (daemon, worker)
