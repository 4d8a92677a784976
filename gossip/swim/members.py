"""The SWIM member table, with the probe order and random sampling."""

import enum
from collections.abc import Callable, Iterator

import msgspec

from gossip.swim_and_serf_messages import Address
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng


class MemberState(enum.Enum):
    """A member's state in the local view."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    DEAD = "dead"
    LEFT = "left"


class MemberView(msgspec.Struct, frozen=True, kw_only=True):
    """An immutable snapshot of a member.

    `changed_at` is when it entered its state, and `heard_at` when it last sent this node a packet. `rtt_s` is the
    smoothed probe round-trip time, or None before the first ack.
    """

    node: str
    address: Address
    meta: bytes
    version: bytes
    incarnation: int
    state: MemberState
    changed_at: Instant
    heard_at: Instant | None
    rtt_s: float | None


class Member(msgspec.Struct):
    """A mutable member record."""

    node: str
    address: Address
    meta: bytes
    version: bytes
    incarnation: int
    state: MemberState
    changed_at: Instant
    heard_at: Instant | None = None
    rtt_s: float | None = None

    @property
    def is_up(self) -> bool:
        """Whether the member is alive or suspect."""
        return self.state is MemberState.ALIVE or self.state is MemberState.SUSPECT

    @property
    def protocol_max(self) -> int:
        """The highest protocol version that it supports, or 0 if it is unknown."""
        return self.version[1] if len(self.version) > 1 else 0

    def view(self) -> MemberView:
        """Return an immutable snapshot."""
        return MemberView(
            node=self.node,
            address=self.address,
            meta=self.meta,
            version=self.version,
            incarnation=self.incarnation,
            state=self.state,
            changed_at=self.changed_at,
            heard_at=self.heard_at,
            rtt_s=self.rtt_s,
        )


class MemberTable:
    """All members, including this node."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._members: dict[str, Member] = {}
        # For constant-time sampling; removal swaps in the last member.
        self._places: dict[str, int] = {}
        self._order: list[Member] = []
        self._probe_order: list[str] = []
        self._probe_place = 0

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._order)

    def get(self, node: str) -> Member | None:
        """Return the member named `node`, if any."""
        return self._members.get(node)

    def add(self, member: Member) -> None:
        """Add a member at a random position in the probe order, so it is probed this round or the next."""
        assert member.node not in self._members, f"{member.node} is already known"
        self._members[member.node] = member
        self._places[member.node] = len(self._order)
        self._order.append(member)
        self._probe_order.insert(int(self._rng.random() * (len(self._probe_order) + 1)), member.node)

    def remove(self, node: str) -> None:
        """Remove a member."""
        del self._members[node]
        place = self._places.pop(node)
        last = self._order.pop()
        if last.node != node:
            self._order[place] = last
            self._places[last.node] = place

    def next_to_probe(self, is_due: Callable[[Member], bool]) -> tuple[Member | None, bool]:
        """Return the next member that satisfies `is_due`, and whether the probe list wrapped around.

        The list is reshuffled at most once per call, so this terminates even if no member is due.
        """
        has_wrapped = False
        checked = 0
        while checked <= len(self._members):
            if self._probe_place >= len(self._probe_order):
                if has_wrapped:
                    break
                has_wrapped = True
                self._reshuffle()
                continue
            node = self._probe_order[self._probe_place]
            self._probe_place += 1
            checked += 1
            member = self._members.get(node)
            if member is not None and is_due(member):
                return member, has_wrapped
        return None, has_wrapped

    def _reshuffle(self) -> None:
        order = list(self._members)
        for place in range(len(order) - 1, 0, -1):
            other = int(self._rng.random() * (place + 1))
            order[place], order[other] = order[other], order[place]
        self._probe_order = order
        self._probe_place = 0

    def sample(self, count: int, fits: Callable[[Member], bool]) -> list[Member]:
        """Return up to `count` distinct random members that satisfy `fits`.

        As in memberlist, the number of attempts is limited, so a matching member may be missed.
        """
        found: dict[str, Member] = {}
        size = len(self._order)
        for _ in range(3 * size):
            if len(found) >= count:
                break
            member = self._order[int(self._rng.random() * size)]
            if member.node not in found and fits(member):
                found[member.node] = member
        return list(found.values())

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        assert len(self._order) == len(self._members) == len(self._places), "table sizes differ"
        for place, member in enumerate(self._order):
            assert self._members[member.node] is member, f"{member.node} is stored under the wrong name"
            assert self._places[member.node] == place, f"{member.node} has the wrong position"
