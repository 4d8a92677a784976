"""A run never starts without its client, and a client never waits for a run that will not start."""

from types import SimpleNamespace

import pytest
import trio

from node.runtime.interface import ExecRequest
from node.workloads.attached_runs import CLIENT_WAIT_S, AttachedRuns
from orca.errors import ConflictError, DeployFailedError


async def test_run_without_a_client_fails_before_it_is_created(autojump_clock):
    runtime = SimpleNamespace(create=pytest.fail, start_attached=pytest.fail)
    assert "no client" in await AttachedRuns(lambda _: True).launch(runtime, SimpleNamespace(allocation="a"))
    assert trio.current_time() == CLIENT_WAIT_S


async def test_client_of_a_stopped_run_gets_an_error(autojump_clock):
    runs = AttachedRuns(lambda _: trio.current_time() < 60)
    for error in (DeployFailedError, ConflictError):
        with pytest.raises(error):
            async with runs.attach("a", ExecRequest(command=())):
                pass
