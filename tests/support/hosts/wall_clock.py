"""Give a test host's programs a wall clock of their own. The hosts share a kernel, so the real one cannot be set."""

import struct
import subprocess
from pathlib import Path

LIBRARY = "/opt/wall_clock.so"
OFFSET = "/etc/clock-offset"


def install_wall_clock(host):
    """Affect the programs that start from now on, but not containers."""
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", host.path(LIBRARY), source], check=True)
    host.path(OFFSET).write_bytes(bytes(8))
    host.path("/etc/ld.so.preload").write_text(f"{LIBRARY}\n")
    host.disk.sync()


def set_wall_clock(host, offset_s):
    with host.path(OFFSET).open("r+b") as file:
        file.write(struct.pack("q", offset_s))
    subprocess.run(["sync", host.path(OFFSET)], check=True)
