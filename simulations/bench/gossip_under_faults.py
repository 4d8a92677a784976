"""Membership benchmarks under faults: a quarter of the members stalling, and a partition.

Stalls follow the Lifeguard experiment: a quarter of the members get SIGSTOP together for five seconds out of six. A
stopped member cannot respond, so declaring it dead is not a false positive. The benchmark counts which other members
are declared dead, and how quickly a member killed in the meantime is detected.

For the partition, half of the members run in each of two network namespaces, joined by a veth link whose packets a
firewall drops silently. The link is restored after each side has declared the other dead and the initial, frequent
reconnection attempts are over.
"""

import signal
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from simulations.bench.gossip_member_launcher import Fleet, Place, make_fleet

STOPPED_S: Final = 5.0
RUNNING_S: Final = 1.0
STALLS_S: Final = 60.0
"""Minimum duration of the stalls. Kills are spread across it, and the last detection is awaited."""
KILLS: Final = 3
DETECTION_TIMEOUT_S: Final = 120.0
PARTITIONED_S: Final = 60.0
"""Serf and Orca both back off reconnection attempts. After this long, they try at least every 30 s."""
HEALED_S: Final = 180.0
START_S: Final = 300.0
_HOSTS: Final = ("10.77.0.1", "10.77.0.2")
_CABLE: Final = "cable0"


class Stalled(msgspec.Struct, frozen=True, kw_only=True):
    """Stall results. `false_deaths` counts healthy members declared dead. Times are medians at healthy members."""

    kind: str
    profile: str
    size: int
    false_deaths: int
    false_deaths_at_healthy: int
    first_s: float | None
    last_s: float | None


class Split(msgspec.Struct, frozen=True, kw_only=True):
    """Partition results: seconds until each half declared the other dead, and from healing to convergence."""

    kind: str
    profile: str
    size: int
    buried_s: float | None
    healed_s: float | None


def form_cluster(fleet: Fleet, size: int) -> None:
    """Form a cluster and let it settle. Raises RuntimeError if it does not form."""
    for number in range(size):
        fleet.start(number)
    if fleet.until(lambda member: [("joined", member.name)], timeout_s=START_S) is None:
        raise RuntimeError(f"{fleet.kind}: {size} members did not start in {START_S:g} s")
    for member in fleet.members[1:]:
        fleet.join(member, 0)
    if fleet.until(fleet.expected_joins, timeout_s=START_S) is None:
        raise RuntimeError(f"{fleet.kind}: {size} members did not find each other in {START_S:g} s")
    fleet.pump(10.0)


class _Staller:
    """Stops and resumes the first quarter of the members. Call `turn` frequently."""

    def __init__(self, fleet: Fleet) -> None:
        self.stalling = fleet.members[: max(1, len(fleet.members) // 4)]
        self._is_stopped = False
        self._turn_at = 0.0

    def turn(self, now: float) -> None:
        """Stop or resume the members if it is time."""
        if now >= self._turn_at:
            self._is_stopped = not self._is_stopped
            self._turn_at = now + (STOPPED_S if self._is_stopped else RUNNING_S)
            self._signal(signal.SIGSTOP if self._is_stopped else signal.SIGCONT)

    def end(self) -> None:
        """Resume the members permanently."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: int) -> None:
        for member in self.stalling:
            member.send_signal(number)


def measure_stalls(kind: str, profile: str, size: int) -> Stalled:
    """Run one stall cell. Must be called inside a private namespace."""
    fleet = make_fleet(kind, profile)
    try:
        form_cluster(fleet, size)
        staller = _Staller(fleet)
        healthy = fleet.members[len(staller.stalling) :]
        began = time.monotonic()
        fleet.on_turn = staller.turn
        firsts: list[float] = []
        lasts: list[float] = []
        victims = healthy[-KILLS:] if len(healthy) > KILLS + 1 else healthy[-1:]
        deaths: dict[str, float] = {}
        for victim in victims:
            fleet.pump(STALLS_S / (len(victims) + 1))
            deaths[victim.name] = asked = time.monotonic()
            fleet.kill(victim)
            healthy.remove(victim)
            times = _when_seen(fleet, ("failed", victim.name), [one.name for one in healthy], asked)
            firsts += [min(times) - asked] if times else []
            lasts += [max(times) - asked] if times else []
        fleet.pump(max(0.0, began + STALLS_S - time.monotonic()))
        fleet.on_turn = lambda _now: None
        staller.end()
        stalling = {member.name for member in staller.stalling}
        false = [
            member.name in stalling
            for member in fleet.members
            for at, (what, who) in member.record
            if what == "failed" and at >= began and who not in stalling and at < deaths.get(who, float("inf"))
        ]
        is_found = len(lasts) == len(victims)
        return Stalled(
            kind=kind,
            profile=profile,
            size=size,
            false_deaths=len(false),
            false_deaths_at_healthy=false.count(False),
            first_s=statistics.median(firsts) if is_found else None,
            last_s=statistics.median(lasts) if is_found else None,
        )
    finally:
        fleet.end()


def _when_seen(fleet: Fleet, sight: tuple[str, str], observers: list[str], since: float) -> list[float]:
    """Return the time at which each observer reported `sight`, or [] on timeout."""
    end = since + DETECTION_TIMEOUT_S
    watching = [member for member in fleet.members if member.name in observers]
    while time.monotonic() < end:
        times = [at for member in watching for at, said in member.record if said == sight and at >= since]
        if len(times) >= len(watching):
            return times
        fleet.pump(0.05)
    return []


def measure_split(kind: str, profile: str, size: int) -> Split:
    """Run one partition cell. Must be called inside a private namespace."""
    with _veth_link() as places:
        fleet = make_fleet(kind, profile, lambda number: places[number % 2])
        try:
            form_cluster(fleet, size)
            cut_at = time.monotonic()
            _firewall("-A", places)
            buried_s = _all_see(fleet, "failed", cut_at, DETECTION_TIMEOUT_S)
            fleet.pump(PARTITIONED_S)
            repaired_at = time.monotonic()
            _firewall("-D", places)
            return Split(
                kind=kind,
                profile=profile,
                size=size,
                buried_s=buried_s,
                healed_s=_all_see(fleet, "joined", repaired_at, HEALED_S),
            )
        finally:
            fleet.end()


def _all_see(fleet: Fleet, what: str, since: float, timeout_s: float) -> float | None:
    """Return the seconds until every member has reported `what` for the whole other half."""
    owed = [
        (member, (what, other.name))
        for member in fleet.members
        for other in fleet.members
        if other.number % 2 != member.number % 2
    ]
    while time.monotonic() < since + timeout_s:
        owed = [(member, sight) for member, sight in owed if not member.has_seen(sight, since)]
        if not owed:
            return time.monotonic() - since
        fleet.pump(0.1)
    return None


@contextmanager
def _veth_link() -> Iterator[tuple[Place, Place]]:
    """Create a second network namespace, joined to this one by a veth link."""
    with subprocess.Popen(["unshare", "--net", "sleep", "infinity"]) as other:
        try:
            own = f"/proc/{other.pid}/ns/net"
            time.sleep(0.5)  # wait for unshare to switch namespaces
            inside = ("nsenter", f"--net={own}")
            _run("ip", "link", "add", _CABLE, "type", "veth", "peer", "name", _CABLE, "netns", str(other.pid))
            for prefix, host in (((), _HOSTS[0]), (inside, _HOSTS[1])):
                _run(*prefix, "ip", "address", "add", f"{host}/24", "dev", _CABLE)
                _run(*prefix, "ip", "link", "set", _CABLE, "up")
                _run(*prefix, "ip", "link", "set", "lo", "up")
            yield Place(_HOSTS[0]), Place(_HOSTS[1], inside)
        finally:
            other.kill()


def _firewall(action: str, places: tuple[Place, Place]) -> None:
    """Cut (`-A`) or restore (`-D`) the link.

    Packets are dropped on input. Dropping them on output returns an error to the sender, and an agent that knows its
    own network is broken does not suspect its peers.
    """
    for place in places:
        _run(*place.prefix, "iptables", "-w", action, "INPUT", "-i", _CABLE, "-j", "DROP")


def _run(*command: str) -> None:
    subprocess.run(command, check=True)
