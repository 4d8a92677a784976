"""Start one of Orca's own modules as a process that outlives the daemon."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_VARIABLES: Final = ("PATH", "HOME", "LD_LIBRARY_PATH", "PYTHONHOME")


def start_detached(
    script: str, arguments: Sequence[str], descriptors: Sequence[int], log: Path, stdout: int = subprocess.DEVNULL
) -> None:
    """Run a shell `script` that leaves a job in the background, with `arguments` from `$0` on. Raises OSError.

    The job is no child of the daemon, and gets none of the secrets in its environment. The caller must notice by
    itself if the job is missing.
    """
    search_path = filter(None, (str(Path(__file__).parents[3]), os.environ.get("PYTHONPATH")))
    environment = {name: os.environ[name] for name in _VARIABLES if name in os.environ}
    with log.open("ab") as errors:
        subprocess.run(  # noqa: S603 - our own program
            ["/bin/sh", "-c", script, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=errors,
            pass_fds=descriptors,
            cwd="/",
            env={**environment, "PYTHONPATH": os.pathsep.join(search_path)},
            start_new_session=True,
            check=False,
        )
