"""One Orca gossip member process: `python -m simulations.bench.gossip_member NAME HOST PORT PROFILE`.

Prints one line for each join, failure, leave and user event it observes. Reads the commands `join HOST:PORT`, `event
NAME` and `leave` from standard input, one per line.
"""

import os
import random
import sys

import trio

from gossip.codec import PacketCodec
from gossip.driver import GossipDriver, open_sockets, resolve_seed
from gossip.machine import ORCA_TAG, Gossip, config_of
from gossip.serf import EventRequested, LeaveRequested, StatusChanged, UserEventReceived
from gossip.swim import PROFILES, JoinRequested
from node.core.clock.real_clock import SystemClock

RETRY_S = 1.0


def show(news: object) -> None:
    """Print the events that the benchmark counts."""
    match news:
        case StatusChanged(change=change, members=members):
            lines = "".join(f"{change.value} {member.node}\n" for member in members)
        case UserEventReceived(name=name):
            lines = f"event {name}\n"
        case _:
            return
    os.write(sys.stdout.fileno(), lines.encode())


async def serve_commands(driver: GossipDriver) -> None:
    """Run the commands on standard input."""
    handle = 0
    async for data in trio.lowlevel.FdStream(os.dup(sys.stdin.fileno())):
        for line in bytes(data).decode().splitlines():
            word, _, rest = line.partition(" ")
            if word == "join":
                handle += 1
                driver.submit(JoinRequested(handle=handle, addresses=tuple(await resolve_seed(rest, 7946))))
            elif word == "event":
                driver.submit(EventRequested(name=rest))
            elif word == "leave":
                driver.submit(LeaveRequested())


async def main(name: str, host: str, port: int, profile: str) -> None:
    """Run a member until it is killed."""
    clock = SystemClock()
    sockets = await open_sockets(host, port)
    machine = Gossip(
        config_of(PROFILES[profile]),
        name,
        sockets.address,
        {ORCA_TAG: "bench"},
        PacketCodec(),
        random.Random(),
        clock.now(),
        life=clock.wall(),
    )
    driver = GossipDriver(machine, clock, publish=show)
    async with trio.open_nursery() as nursery:
        await nursery.start(driver.run, sockets)
        os.write(sys.stdout.fileno(), f"joined {name}\n".encode())
        nursery.start_soon(serve_commands, driver)


if __name__ == "__main__":
    trio.run(main, sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4])
