"""The runner of child processes."""

import signal

import pytest
import trio

from orca.errors import NotAvailableError
from orca.host.child_processes import helper_process, kill, kill_group, last_line, run_program


async def test_failed_program_returns_its_exit_code_and_output():
    done = await run_program(["sh", "-c", "cat; printf 'first\\nwhy\\n' >&2; exit 3"], stdin=b"input")
    assert (done.returncode, done.stdout, last_line(done.stderr)) == (3, b"input", "why")


async def test_program_that_exceeds_its_limit_raises():
    with pytest.raises(TimeoutError):
        await run_program(["sleep", "60"], limit_s=0.05)


@pytest.mark.parametrize("stop", [kill, kill_group])
async def test_cancelled_block_kills_and_reaps_its_helper(stop):
    with trio.CancelScope() as scope:
        async with helper_process(["sleep", "60"], stop=stop, start_new_session=True) as process:
            scope.cancel()
            await trio.sleep_forever()
    assert process.returncode == -signal.SIGKILL


async def test_helper_that_cannot_start_raises_the_callers_error(tmp_path):
    with pytest.raises(NotAvailableError, match="No such file"):
        async with helper_process([str(tmp_path / "missing")], start_error=NotAvailableError):
            pass
