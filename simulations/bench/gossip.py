"""Compare membership with real Serf agents: `python -m simulations.bench.gossip [PART...] [SIZE...]`.

Each cell (one implementation at one cluster size) runs in its own network namespace, so the loopback counters show only
the cluster's traffic. Serf runs the `lan` profile; Orca runs `lan` and `orca`. The parts are:

- `calm`: all members join the first simultaneously. Then idle traffic, an event broadcast, late joins and `kill -9` are
  measured.
- `stall`: a quarter of the members stall (see `gossip_under_faults`).
- `split`: the cluster is partitioned in half, then healed (see `gossip_under_faults`).

Commands go through each implementation's own interface (Serf's CLI, a line on Orca's standard input), and timing starts
when the command is issued. Goals: `lan` is as fast as Serf, and `orca` detects a crash in half the time with at most
1.5 times the traffic. See `_goals` for the rest.
"""

import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from simulations.bench.gossip_member_launcher import Fleet, make_fleet
from simulations.bench.gossip_under_faults import HEALED_S, Split, Stalled, measure_split, measure_stalls
from simulations.bench.report import Measurement, print_progress, show

SIZES: Final = {"calm": (3, 16, 32, 64), "stall": (16, 64), "split": (16,)}
QUIET_S: Final = 20.0
KILLS: Final = 5
JOINS: Final = 3
_CELL: Final = "--cell"
_ROOT: Final = Path(__file__).parents[2]
_START_S: Final = 300.0
_LONG_S: Final = 120.0


class Cell(msgspec.Struct, frozen=True, kw_only=True):
    """The results for one implementation at one size. Times are in seconds; None means it never happened."""

    kind: str
    profile: str
    size: int
    burst_s: float | None
    packets_s: float
    bytes_s: float
    cpu_percent: float
    rss_mb: float
    event_s: float | None
    join_s: float | None
    first_s: float | None
    last_s: float | None


def measure_cell(kind: str, profile: str, size: int) -> Cell:
    """Run one cell. Must be called inside the namespace."""
    fleet = make_fleet(kind, profile)
    try:
        for number in range(size):
            fleet.start(number)
        if fleet.until(lambda member: [("joined", member.name)], timeout_s=_START_S) is None:
            raise RuntimeError(f"{kind}: {size} members did not start in {_START_S:g} s")
        burst_s = _burst(fleet)
        fleet.pump(10.0)  # let the join traffic die down
        packets_s, bytes_s, cpu = _quiet(fleet)
        event_s = _event(fleet)
        join_s = _late_join(fleet, size)
        first, last = _kills(fleet)
        return Cell(
            kind=kind,
            profile=profile,
            size=size,
            burst_s=burst_s,
            packets_s=packets_s,
            bytes_s=bytes_s,
            cpu_percent=cpu,
            rss_mb=statistics.median(fleet.rss_mb()),
            event_s=event_s,
            join_s=join_s,
            first_s=first,
            last_s=last,
        )
    finally:
        fleet.end()


def _burst(fleet: Fleet) -> float | None:
    asked = time.monotonic()
    for member in fleet.members[1:]:
        fleet.join(member, 0)
    times = fleet.until(fleet.expected_joins, timeout_s=_LONG_S)
    if times is not None:
        return max(times) - asked
    for member in fleet.members[1:]:
        fleet.join(member, 0)  # retry, so that the rest can be measured
    fleet.until(fleet.expected_joins, timeout_s=_LONG_S)
    return None


def _quiet(fleet: Fleet) -> tuple[float, float, float]:
    """Return datagrams per second, bytes per second and CPU percent, per member."""
    packets, size, cpu = _datagrams(), _loopback_bytes(), fleet.cpu_s()
    began = time.monotonic()
    fleet.pump(QUIET_S)
    took = time.monotonic() - began
    count = len(fleet.members)
    used = statistics.median(after - before for before, after in zip(cpu, fleet.cpu_s(), strict=True))
    return (
        (_datagrams() - packets) / took / count,
        (_loopback_bytes() - size) / took / count,
        100 * used / took,
    )


def _event(fleet: Fleet) -> float | None:
    asked = time.monotonic()
    fleet.event(fleet.members[0], "deploy")
    times = fleet.until(lambda _member: [("event", "deploy")], timeout_s=30.0)
    return None if times is None else max(times) - asked


def _late_join(fleet: Fleet, size: int) -> float | None:
    """Return the median time from a join command until all members see each other, excluding process startup."""
    took: list[float] = []
    for number in range(size, size + JOINS):
        late = fleet.start(number)
        fleet.pump(3.0)
        asked = time.monotonic()
        fleet.join(late, 1)
        times = fleet.until(fleet.expected_joins, timeout_s=60.0)
        if times is None:
            return None
        took.append(max(times) - asked)
    return statistics.median(took)


def _kills(fleet: Fleet) -> tuple[float | None, float | None]:
    """Return the median times from `kill -9` to the first and the last detection.

    In large clusters several members are killed together: detection is random, and medians of five vary by 10%.
    """
    firsts: list[float] = []
    lasts: list[float] = []
    at_once = max(1, len(fleet.members) // 16)
    for _ in range(min(KILLS, len(fleet.members) - 2)):
        victims = fleet.members[-at_once:]
        asked = time.monotonic()
        for victim in victims:
            fleet.kill(victim)
        sights = [("failed", victim.name) for victim in victims]
        if fleet.until(lambda _member, sights=sights: sights, timeout_s=_LONG_S) is None:  # type: ignore[misc]
            return None, None
        for sight in sights:
            times = [member.seen[sight] - asked for member in fleet.members]
            firsts.append(min(times))
            lasts.append(max(times))
    return statistics.median(firsts), statistics.median(lasts)


def _datagrams() -> int:
    head, values = (line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Udp:"))
    return int(values[head.index("OutDatagrams")])


def _loopback_bytes() -> int:
    line = next(line for line in Path("/proc/net/dev").read_text().splitlines() if line.strip().startswith("lo:"))
    return int(line.split(":")[1].split()[0])


def run_cell(part: str, kind: str, profile: str, size: int) -> bytes:
    """Run a cell in a new network namespace and return its results as JSON."""
    print_progress(f"gossip: {part}: {kind} ({profile}), {size} members ...")
    words = [_CELL, part, kind, profile, str(size)]
    command = ["unshare", "--net", sys.executable, "-m", "simulations.bench.gossip", *words]
    done = subprocess.run(command, cwd=_ROOT, check=True, stdout=subprocess.PIPE)
    print_progress(f"gossip: {done.stdout.decode()}")
    return done.stdout


def _calm_lines(size: int) -> list[Measurement]:
    limit, *cells = (msgspec.json.decode(run_cell("calm", *kind, size), type=Cell) for kind in _KINDS)
    lines: list[Measurement] = []
    for cell in cells:
        goals = _goals(cell.profile)
        for what, unit, field in _FIELDS:
            goal, is_ratio = goals.get(field, (None, True))
            name = f"{size} members, {cell.profile}: {what}"
            lines.append(_line(name, unit, getattr(cell, field), getattr(limit, field), goal, is_ratio=is_ratio))
    return lines


def _stall_lines(size: int) -> list[Measurement]:
    limit, *cells = (msgspec.json.decode(run_cell("stall", *kind, size), type=Stalled) for kind in _KINDS)
    lines: list[Measurement] = []
    for cell in cells:
        name = f"{size} members, a quarter stalling, {cell.profile}: "
        goal = 0.5 if cell.profile == "orca" else 1.0
        lines += [
            _line(
                name + "false positives", "", cell.false_deaths, limit.false_deaths, limit.false_deaths, is_ratio=False
            ),
            _line(name + "kill to first detection", "s", cell.first_s, limit.first_s, goal),
            _line(name + "kill to last detection", "s", cell.last_s, limit.last_s, goal),
        ]
    return lines


def _split_lines(size: int) -> list[Measurement]:
    limit, *cells = (msgspec.json.decode(run_cell("split", *kind, size), type=Split) for kind in _KINDS)
    return [
        _line(
            f"{size} members, partitioned in half, {cell.profile}: heal to convergence",
            "s",
            cell.healed_s,
            HEALED_S if limit.healed_s is None else limit.healed_s,
            60.0,
            is_ratio=False,
        )
        for cell in cells
    ]


def _line(
    what: str, unit: str, result: float | None, limit: float | None, goal: float | None, *, is_ratio: bool = True
) -> Measurement:
    return Measurement(
        bench="gossip",
        what=what,
        unit=unit,
        result=float("inf") if result is None else result,
        limit=_LONG_S if limit is None else limit,
        limit_name="(serf, lan)",
        goal=goal,
        is_goal_of_ratio=is_ratio,
    )


_KINDS: Final = (("serf", "lan"), ("orca", "lan"), ("orca", "orca"))
_PARTS: Final = {"calm": _calm_lines, "stall": _stall_lines, "split": _split_lines}
_FIELDS: Final = (
    ("all join at once", "s", "burst_s"),
    ("one joins", "s", "join_s"),
    ("event reaches all", "s", "event_s"),
    ("kill to first detection", "s", "first_s"),
    ("kill to last detection", "s", "last_s"),
    ("datagrams per member", "/s", "packets_s"),
    ("bytes per member", "B/s", "bytes_s"),
    ("CPU per member", "%", "cpu_percent"),
    ("RSS per member", "MB", "rss_mb"),
)


def _goals(profile: str) -> dict[str, tuple[float, bool]]:
    goals = {"burst_s": (5.0, False), "event_s": (1.0, False), "cpu_percent": (0.5, False)}
    if profile == "orca":
        return {**goals, "first_s": (0.5, True), "last_s": (0.5, True), "bytes_s": (1.5, True)}
    # No slower than Serf, within the noise of so few kills: identical runs differ by up to 10%.
    return {**goals, "join_s": (1.0, True), "first_s": (1.1, True), "last_s": (1.1, True)}


def main(parts: Sequence[str] = tuple(SIZES), sizes: Sequence[int] = ()) -> list[Measurement]:
    """Run every cell of `parts`, at the default sizes unless `sizes` is given. Skip if a prerequisite is missing."""
    missing = [name for name in ("serf", "unshare", "nsenter", "ip", "iptables") if shutil.which(name) is None]
    if missing or os.geteuid() != 0:
        print_progress(
            f"gossip: skipped: {', '.join(missing) + ' missing' if missing else 'a network namespace needs root'}"
        )
        return []
    return [line for part in parts for size in sizes or SIZES[part] for line in _PARTS[part](size)]


def _measure(part: str, kind: str, profile: str, size: int) -> Cell | Stalled | Split:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    measures: dict[str, Callable[[str, str, int], Cell | Stalled | Split]]
    measures = {"calm": measure_cell, "stall": measure_stalls, "split": measure_split}
    return measures[part](kind, profile, size)


def _main() -> None:
    words = sys.argv[1:]
    if words[:1] == [_CELL]:
        sys.stdout.buffer.write(msgspec.json.encode(_measure(words[1], words[2], words[3], int(words[4]))))
        return
    parts = [word for word in words if word in SIZES]
    show(main(parts or tuple(SIZES), [int(word) for word in words if word not in SIZES]))


if __name__ == "__main__":
    _main()
