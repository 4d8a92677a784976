"""Network partitions on one host, where each node has its own loopback address.

The rules are in a separate chain and match one random /24 in 127.77.0.0/16, so they affect no other traffic.
"""

import contextlib
import os
import random
import shutil
import subprocess
from collections.abc import Iterable, Iterator

import pytest


class Firewall:
    """Drops packets between hosts."""

    def __init__(self, chain: str, hosts: list[str]) -> None:
        self.hosts = hosts
        self._chain = chain

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Drop packets from the first host of each pair to the second."""
        for sender, to in pairs:
            _iptables("-A", self._chain, "-s", sender, "-d", to, "-j", "DROP")

    def split(self, side: Iterable[str]) -> None:
        """Separate `side` from the other hosts in both directions."""
        here = set(side)
        pairs = [(a, b) for a in self.hosts for b in self.hosts if (a in here) != (b in here)]
        self.cut(pairs)

    def heal(self) -> None:
        """Remove all cuts."""
        _iptables("-F", self._chain)


def _iptables(*args: str) -> None:
    subprocess.run(["iptables", "-w", *args], check=True, capture_output=True, timeout=30)


@contextlib.contextmanager
def firewall(count: int) -> Iterator[Firewall]:
    """Yield a firewall for `count` hosts. Skips the test without root or iptables."""
    if os.geteuid() != 0 or shutil.which("iptables") is None:
        pytest.skip("cutting a network needs root and iptables")
    net = random.randrange(1, 255)
    chain, subnet = f"ORCA-TEST-{net}", f"127.77.{net}.0/24"
    _iptables("-N", chain)
    try:
        _iptables("-I", "OUTPUT", "-s", subnet, "-d", subnet, "-j", chain)
        yield Firewall(chain, [f"127.77.{net}.{number + 1}" for number in range(count)])
    finally:
        with contextlib.suppress(subprocess.CalledProcessError):
            _iptables("-D", "OUTPUT", "-s", subnet, "-d", subnet, "-j", chain)
        _iptables("-F", chain)
        _iptables("-X", chain)
