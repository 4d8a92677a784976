"""Listings of the real iptables, in a network namespace of the test's own."""

import os
import shutil
import subprocess
import sys

import pytest

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("nft"), reason="needs root and nftables")

SCRIPT = """
import subprocess, sys, trio
from node.network.iptables import listings

program, flush = sys.argv[1], sys.argv[2].split()
started = []
run_command = listings.run_command

async def counted(command):
    started.append(command)
    return await run_command(command)

async def main():
    listings.run_command = counted
    rules = listings.RuleListings()
    check = [program, "-C", "INPUT", "-j", "DROP"]
    assert not await rules.succeeds(check)
    subprocess.run([program, "-A", "INPUT", "-j", "DROP"], check=True)

    started.clear()
    for _ in range(3):
        assert "-A INPUT -j DROP" in await rules.read([program, "-S"])
    print(len(started))

    assert await rules.succeeds(check)
    subprocess.run(flush, check=True)
    assert "DROP" not in await rules.read([program, "-S"])
    assert not await rules.succeeds(check)

trio.run(main)
"""


@pytest.mark.parametrize(
    ("program", "flush", "starts"),
    [
        ("iptables-nft", "iptables-nft -F", 1),
        ("iptables-nft", "nft flush ruleset", 1),
        ("ip6tables-nft", "nft flush ruleset", 1),
        ("iptables-legacy", "iptables-legacy -F", 3),
    ],
)
def test_every_change_is_seen_and_unchanged_nftables_are_listed_once(program, flush, starts):
    command = ["unshare", "--net", sys.executable, "-c", SCRIPT, program, flush]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert done.returncode == 0, done.stderr
    assert int(done.stdout) == starts
