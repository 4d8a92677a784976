"""List the host's firewall rules, without starting a program while no rule has changed.

The kernel counts the changes to its nftables rules, which include those of today's iptables. It has no such count for
the legacy iptables, whose rules are therefore listed every time.
"""

import shutil
from pathlib import Path
from typing import Final

import trio

from node.network import netlink
from node.network.host_commands import run_command
from node.network.packet_hold.tables import read_generation
from orca.errors import RuntimeUnavailableError

_NFTABLES_PROGRAM: Final = "xtables-nft-multi"


class RuleListings:
    """Remembers the output of commands that only read rules."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, ...], tuple[int | None, str]] = {}

    async def read(self, command: list[str]) -> str:
        """Return what `command` prints. Raises RuntimeUnavailableError."""
        # The count is read first, so a change during the listing is noticed by the next call.
        generation = await trio.to_thread.run_sync(_generation, command[0])
        listed_at, listing = self._known.get(tuple(command), (None, ""))
        if generation is None or generation != listed_at:
            listing = await run_command(command)
            self._known[tuple(command)] = (generation, listing)
        return listing

    async def succeeds(self, command: list[str]) -> bool:
        """Return whether `command` finds its rule."""
        try:
            await self.read(command)
        except RuntimeUnavailableError:
            return False
        return True


def _generation(program: str) -> int | None:
    """Return a number that changes with any rule that `program` can list; None if there is no such number. Blocks."""
    path = shutil.which(program)
    if path is None or Path(path).resolve().name != _NFTABLES_PROGRAM:
        return None
    try:
        with netlink.open_netfilter() as link:
            return read_generation(link)
    except OSError:
        return None
