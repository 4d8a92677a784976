"""`python -m orca.bundle FILE`: build the executable from the running Orca."""

import argparse
import sys
from pathlib import Path

from orca.bundle.executable import write_executable
from orca.bundle.lock import PLATFORMS
from orca.bundle.own_code import pack_release
from orca.errors import OrcaError
from orca.model.units import format_bytes


def main() -> None:
    """Build the file that the command line names."""
    parser = argparse.ArgumentParser(prog="python -m orca.bundle", description="Build Orca as one executable.")
    parser.add_argument("file", type=Path)
    parser.add_argument("--platform", action="append", choices=PLATFORMS, help="include only this one; repeatable")
    arguments = parser.parse_args()

    try:
        release = pack_release()
        write_executable(arguments.file, release, sorted(set(arguments.platform or PLATFORMS)), _say)
    except OrcaError as error:
        sys.exit(f"error: {error.message}\nhint: {error.hint}")
    except OSError as error:
        sys.exit(f"error: cannot write {arguments.file}: {error.strerror}")
    _say(f"wrote Orca {release.name} to {arguments.file} ({format_bytes(arguments.file.stat().st_size)})")


def _say(text: str) -> None:
    sys.stderr.write(f"{text}\n")


if __name__ == "__main__":
    main()
