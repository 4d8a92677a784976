"""Run the programs that assemble a part, and leave neither them nor their files behind, however Orca ends.

A signal handler cannot do that: it never runs after SIGKILL, and a compiler has children of its own. So a shell waits
on a pipe that only Orca holds open. The kernel closes it when Orca exits, and the shell then cleans up.
"""

import os
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

_RUN_UNTIL_PIPE_CLOSES: Final = """
exec 3<&0 </dev/null
{ read -r _ <&3; kill -KILL 0; } >/dev/null 2>&1 &
exec "$@" 3<&-
"""
_REMOVE_WHEN_PIPE_CLOSES: Final = 'read -r _; exec rm -rf -- "$1"'


def run_tool(command: Sequence[str | Path], environ: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    """Run `command`, and return its exit code and output."""
    reading_end, writing_end = os.pipe()
    try:
        return subprocess.run(  # noqa: S603 - the command is in the shell's arguments, not in its script
            ("/bin/sh", "-c", _RUN_UNTIL_PIPE_CLOSES, "sh", *command),
            stdin=reading_end,
            env=environ,
            process_group=0,  # the shell kills its whole group, which must not be that of Orca's caller
            capture_output=True,
            errors="replace",
            check=False,
        )
    finally:
        os.close(reading_end)
        os.close(writing_end)


@contextmanager
def scratch_directory(prefix: str) -> Iterator[Path]:
    """Yield a temporary directory."""
    path = tempfile.mkdtemp(prefix=prefix)
    command = ("/bin/sh", "-c", _REMOVE_WHEN_PIPE_CLOSES, "sh", path)
    # In its own group, Ctrl-C does not reach it.
    with subprocess.Popen(command, stdin=subprocess.PIPE, process_group=0):  # noqa: S603 - as above
        yield Path(path)
