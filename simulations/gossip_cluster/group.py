"""The members of a simulated gossip cluster on one network."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from gossip.codec.encryption import Keyring
from gossip.codec.packets import PacketCodec
from gossip.machine import ORCA_TAG, GossipConfig
from gossip.serf import MemberStatus
from gossip.swim_and_serf_messages import Address
from simulations.gossip_cluster.member import Member, MemberEnvironment
from simulations.gossip_cluster.streams import Streams
from simulations.network import Conditions, Network
from simulations.world import World

PORT: Final = 7946
ORCA_TAGS: Final[Mapping[str, str]] = {ORCA_TAG: "sim"}
LIVE_STATUSES: Final = frozenset({MemberStatus.ALIVE, MemberStatus.LEAVING})


def address_of(number: int) -> Address:
    """Return the address of member `number` (up to 65,000)."""
    return Address(f"10.7.{number >> 8}.{number & 255}", PORT)


class Group:
    """Members by name. `listeners` receive everything that any member publishes.

    `key`, if set, encrypts gossip.
    """

    def __init__(
        self,
        world: World,
        config: GossipConfig,
        *,
        conditions: Conditions | None = None,
        key: bytes = b"",
        notices_stalls: bool = True,
        member_type: type[Member] = Member,
    ) -> None:
        self.world = world
        self.config = config
        self.network: Network[bytes] = Network(world, conditions)
        self.streams = Streams(world, self.network)
        self.members: dict[str, Member] = {}
        self.by_address: dict[Address, Member] = {}
        self.listeners: list[Callable[[Member, Any], None]] = []
        self._key = key
        self._member_type = member_type
        self._around = MemberEnvironment(
            world=world,
            network=self.network,
            streams=self.streams,
            config=config,
            make_codec=self._make_codec,
            publish=self._publish,
            notices_stalls=notices_stalls,
        )

    def _make_codec(self, owner: str) -> PacketCodec:
        if not self._key:
            return PacketCodec()
        chance = self.world.random_stream(f"{owner}/nonces")
        return PacketCodec(Keyring([self._key], lambda: chance.randbytes(12)))

    def _publish(self, member: Member, news: Any) -> None:
        for listener in self.listeners:
            listener(member, news)

    def add(self, tags: Mapping[str, str] = ORCA_TAGS) -> Member:
        """Add a member without starting it."""
        number = len(self.members) + 1
        member = self._member_type(f"n{number}", address_of(number), tags, self._around)
        self.members[member.node] = member
        self.by_address[member.address] = member
        return member

    def up(self) -> list[Member]:
        """Return the running members, including paused and leaving ones."""
        return [member for member in self.members.values() if member.is_up]

    def staying(self) -> list[Member]:
        """Return the running members that are not leaving."""
        return [member for member in self.members.values() if member.is_up and not member.is_leaving]

    def form(self, count: int, tags: Mapping[str, str] = ORCA_TAGS) -> list[Member]:
        """Start `count` new members, which all join the group's first member simultaneously."""
        fresh = [self.add(tags) for _ in range(count)]
        seeds = (next(iter(self.members.values())).address,)
        for member in fresh:
            member.start(seeds)
        return fresh

    def partition(self, side: Iterable[Member]) -> list[tuple[Address, Address]]:
        """Partition `side` from the others in both directions. Return the cut links, for `restore`."""
        inside = dict.fromkeys(member.address for member in side)
        outside = [address for address in self.by_address if address not in inside]
        ways = [(a, b) for a in inside for b in outside] + [(b, a) for a in inside for b in outside]
        self.cut(ways)
        return ways

    def cut(self, ways: Iterable[tuple[Address, Address]]) -> None:
        """Drop all traffic on these links."""
        for sender, to in ways:
            self.network.cut(sender, to)

    def restore(self, ways: Iterable[tuple[Address, Address]]) -> None:
        """Undo `cut`."""
        for sender, to in ways:
            self.network.restore(sender, to)

    def run(self, seconds: float, is_over: Callable[[], bool] | None = None) -> None:
        """Advance virtual time."""
        self.world.run(self.world.now + seconds, is_over)

    def disagreement(self, *, with_facts: bool = True) -> str:
        """Describe a disagreement on liveness, tags or facts, or return "" if there is none."""
        staying = self.staying()
        alive = {member.node for member in staying}
        for one in staying:
            found = self._differs(one, staying, alive, with_facts=with_facts)
            if found:
                return found
        return ""

    def _differs(self, one: Member, staying: list[Member], alive: set[str], *, with_facts: bool) -> str:
        serf, facts = one.machine.serf, one.machine.facts
        believed = {member.node: member for member in serf.members() if member.status in LIVE_STATUSES}
        if believed.keys() != alive:
            missing, extra = sorted(alive - believed.keys()), sorted(believed.keys() - alive)
            return f"{one.node} considers {missing} dead and {extra} alive"
        for other in staying:
            if believed[other.node].tags != other.tags:
                return f"{one.node} has tags {believed[other.node].tags} of {other.node}, which has {other.tags}"
            if with_facts and facts.facts_of(other.node) != other.machine.facts.facts_of(other.node):
                return f"{one.node} has other facts of {other.node} than that one"
        return ""
