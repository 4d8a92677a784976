"""Run cluster members as processes, either Serf agents or Orca's, and observe them through their output.

Both print a line as soon as they see a join, failure, leave or user event. Lines are timestamped on one clock as they
are read.
"""

import os
import re
import selectors
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import psutil

HOST: Final = "127.0.0.1"
FIRST_PORT: Final = 20_000
_SERF_LINE: Final = re.compile(
    r"EventMember(?P<what>Join|Failed|Leave): (?P<who>\S+)|messageUserEventType: (?P<event>\S+)"
)
_OWN_LINE: Final = re.compile(r"^(?P<what>joined|failed|left|event) (?P<who>\S+)$")
_SERF_WORDS: Final = {"Join": "joined", "Failed": "failed", "Leave": "left"}

Observation = tuple[str, str]
"""An observed event and its subject, such as `("failed", "m3")`."""


class Place(NamedTuple):
    """A member's location: its address, and the command prefix that enters its namespace."""

    host: str = HOST
    prefix: tuple[str, ...] = ()


def parse_serf(line: str) -> Observation | None:
    """Parse a line of a Serf agent's log."""
    found = _SERF_LINE.search(line)
    if found is None:
        return None
    return ("event", found["event"]) if found["event"] else (_SERF_WORDS[found["what"]], found["who"])


def parse_own(line: str) -> Observation | None:
    """Parse a line printed by `simulations.bench.gossip_member`."""
    found = _OWN_LINE.match(line.strip())
    return None if found is None else (found["what"], found["who"])


class Member:
    """One member process. `record` lists its timestamped observations; `seen` has the first time of each."""

    def __init__(
        self, number: int, place: Place, command: Sequence[str], parse: Callable[[str], Observation | None]
    ) -> None:
        self.number = number
        self.name = f"m{number}"
        self.port = port_of(number)
        self.place = place
        self.seen: dict[Observation, float] = {}
        self.record: list[tuple[float, Observation]] = []
        self._parse = parse
        self._rest = b""
        self.process = subprocess.Popen(
            [*place.prefix, *command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
        )
        assert self.process.stdout is not None
        os.set_blocking(self.process.stdout.fileno(), False)

    @property
    def output(self) -> int:
        """The file descriptor of its output."""
        assert self.process.stdout is not None
        return self.process.stdout.fileno()

    def read(self, at: float) -> None:
        """Read pending output and timestamp it with `at`."""
        try:
            data = os.read(self.output, 65_536)
        except BlockingIOError:
            return
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            sight = self._parse(line.decode(errors="replace"))
            if sight is not None:
                self.seen.setdefault(sight, at)
                self.record.append((at, sight))

    def has_seen(self, sight: Observation, since: float) -> bool:
        """Return whether it reported `sight` at or after `since`."""
        return any(at >= since and said == sight for at, said in self.record)

    def send_signal(self, number: int) -> None:
        """Send a signal, such as SIGSTOP or SIGCONT."""
        self.process.send_signal(number)

    def write_line(self, words: str) -> None:
        """Write a line to its standard input."""
        assert self.process.stdin is not None
        self.process.stdin.write(words.encode() + b"\n")


class Fleet:
    """All members of one benchmark cell."""

    kind = "?"

    def __init__(self, profile: str, place_of: Callable[[int], Place] = lambda _number: Place()) -> None:
        self.profile = profile
        self.place_of = place_of
        self.on_turn: Callable[[float], None] = lambda _now: None
        self.members: list[Member] = []
        self._selector = selectors.DefaultSelector()

    def start(self, number: int, join: int | None = None) -> Member:
        """Start member `number`, joining member `join` if given."""
        member = self._make(number, join)
        self.members.append(member)
        self._selector.register(member.output, selectors.EVENT_READ, member)
        return member

    def join(self, member: Member, to: int) -> None:
        """Make a running member join another. Does not wait."""
        raise NotImplementedError

    def event(self, member: Member, name: str) -> None:
        """Make a member send a user event. Does not wait."""
        raise NotImplementedError

    def address_of(self, number: int) -> str:
        """Return the gossip address of member `number`."""
        return f"{self.place_of(number).host}:{port_of(number)}"

    def _make(self, number: int, join: int | None) -> Member:
        raise NotImplementedError

    def kill(self, member: Member) -> None:
        """Kill a member with SIGKILL."""
        member.process.kill()
        member.process.wait()
        self._selector.unregister(member.output)
        self.members.remove(member)

    def pump(self, seconds: float) -> None:
        """Read the members' output for `seconds`."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self.on_turn(time.monotonic())
            for key, _ in self._selector.select(min(left, 0.1)):
                key.data.read(time.monotonic())

    def until(self, sights: Callable[[Member], Sequence[Observation]], *, timeout_s: float) -> list[float] | None:
        """Wait until each member has reported all its `sights`. Return when each did, or None on timeout."""
        end = time.monotonic() + timeout_s
        while time.monotonic() < end:
            if all(sight in member.seen for member in self.members for sight in sights(member)):
                return [max((member.seen[sight] for sight in sights(member)), default=0.0) for member in self.members]
            self.pump(0.02)
        return None

    def expected_joins(self, member: Member) -> list[Observation]:
        """Return the join events that `member` reports once it knows all the others."""
        return [("joined", other.name) for other in self.members if other is not member]

    def cpu_s(self) -> list[float]:
        """Return each member's CPU seconds from the scheduler's statistics, which are more precise than ticks."""
        return [
            sum(int((task / "schedstat").read_text().split()[0]) for task in tasks.iterdir()) / 1e9
            for member in self.members
            for tasks in [Path(f"/proc/{member.process.pid}/task")]
        ]

    def rss_mb(self) -> list[float]:
        """Return each member's resident memory."""
        return [psutil.Process(member.process.pid).memory_info().rss / 2**20 for member in self.members]

    def end(self) -> None:
        """Kill all remaining members."""
        for member in list(self.members):
            self.kill(member)


class SerfFleet(Fleet):
    """A fleet of Debian's `serf agent`."""

    kind = "serf"

    def _make(self, number: int, join: int | None) -> Member:
        place = self.place_of(number)
        command = [
            "serf", "agent", f"-node=m{number}", f"-bind={place.host}:{port_of(number)}",
            f"-rpc-addr={HOST}:{_rpc_port(number)}", f"-profile={self.profile}", "-log-level=debug",
        ]  # fmt: skip
        if join is not None:
            # Join in the background and retry, as a typical service unit would.
            command += [f"-retry-join={self.address_of(join)}", "-retry-interval=1s"]
        return Member(number, place, command, parse_serf)

    def join(self, member: Member, to: int) -> None:
        """Run `serf join`."""
        self._command(member, "join", self.address_of(to))

    def event(self, member: Member, name: str) -> None:
        """Run `serf event` without coalescing."""
        self._command(member, "event", "-coalesce=false", name)

    def _command(self, member: Member, verb: str, *words: str) -> None:
        address = f"-rpc-addr={HOST}:{_rpc_port(member.number)}"
        command = [*member.place.prefix, "serf", verb, address, *words]
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


class OrcaFleet(Fleet):
    """A fleet of processes that run only Orca's gossip."""

    kind = "orca"

    def _make(self, number: int, join: int | None) -> Member:
        place = self.place_of(number)
        command = [
            sys.executable, "-m", "simulations.bench.gossip_member",
            f"m{number}", place.host, str(port_of(number)), self.profile,
        ]  # fmt: skip
        member = Member(number, place, command, parse_own)
        if join is not None:
            self.join(member, join)
        return member

    def join(self, member: Member, to: int) -> None:
        """Send `join` on standard input."""
        member.write_line(f"join {self.address_of(to)}")

    def event(self, member: Member, name: str) -> None:
        """Send `event` on standard input."""
        member.write_line(f"event {name}")


def make_fleet(kind: str, profile: str, place_of: Callable[[int], Place] = lambda _number: Place()) -> Fleet:
    """Create an empty fleet."""
    return SerfFleet(profile, place_of) if kind == "serf" else OrcaFleet(profile, place_of)


def port_of(number: int) -> int:
    """Return the gossip port of member `number`."""
    return FIRST_PORT + number


def _rpc_port(number: int) -> int:
    return FIRST_PORT + 5000 + number
