"""Run a command line in the test's own process, which is much faster than starting one."""

from collections.abc import Coroutine

import trio

from orca.cli.parser_and_dispatch import make_group, run_without_loop


async def invoke(*args):
    """Run `orca ARGS` and return its result. Its errors are raised, and its output goes to `capsys`."""
    invocation = await make_group().main(list(args), prog_name="orca", standalone_mode=False)
    if invocation.needs_trio:
        return await invocation.perform()

    def blocking():
        result = invocation.perform()
        return run_without_loop(result) if isinstance(result, Coroutine) else result

    return await trio.to_thread.run_sync(blocking)


def parse(*args):
    """Return the `Invocation` of `orca ARGS` without running it."""
    return run_without_loop(make_group().main(list(args), prog_name="orca", standalone_mode=False))
