"""`python jumping_clock.py FILE WORDS...` runs `orca WORDS` with a wall clock that is off by the seconds in FILE.

The monotonic clock is left alone, as it never jumps on Linux.
"""

import sys
import time
from pathlib import Path


def install(file):
    real_ns = time.time_ns

    def wrong_ns():
        try:
            return real_ns() + int(file.read_text()) * 10**9
        except (FileNotFoundError, ValueError):
            return real_ns()

    time.time_ns = wrong_ns
    time.time = lambda: wrong_ns() / 1e9


if __name__ == "__main__":
    install(Path(sys.argv.pop(1)))
    from node.mesh import driver
    from orca.cli.main import main

    driver.RECHECK_S = 1.0  # so that every jump meets a check of the peers' certificates
    main()
