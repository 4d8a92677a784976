"""In-memory gossip membership for the fake node."""

from collections.abc import Callable

from gossip.serf import RotationEnded, RotationStep
from orca.errors import InvalidRequestError
from orca.model.ids import NodeId
from orca.model.nodes.members import GossipReply, KeyReport, MemberState, MemberView


class FakeMembership:
    """Two members and a keyring of one key."""

    def __init__(self, node: NodeId) -> None:
        self.node = node
        self.is_paused = False
        self.sent: list[tuple[str, str]] = []
        self.health_score = 0
        self.nodes: tuple[MemberView, ...] = ()

    def members(self) -> tuple[MemberView, ...]:
        own = MemberView(
            name="here",
            id=self.node,
            address="127.0.0.1:7946",
            state=MemberState.ALIVE,
            state_age_ms=5,
            is_observer=True,
        )
        other = MemberView(name="real", id=None, address="127.0.0.1:7947", state=MemberState.FAILED, state_age_ms=7)
        return (own, other, *self.nodes)

    def describe(self, reply: Callable[..., GossipReply]) -> GossipReply:
        return reply(
            address="127.0.0.1:7946",
            profile="orca",
            is_encrypted=False,
            is_paused=self.is_paused,
            health_score=self.health_score,
            fact_bytes=3,
            counts={"probes": 1},
            drops={},
            queues={"events": 0},
        )

    def pause(self, *, is_paused: bool) -> None:
        self.is_paused = is_paused

    async def send_event(self, name: str, payload: str) -> None:
        if not name:
            raise InvalidRequestError("an event needs a name")
        self.sent.append((name, payload))

    async def list_keys(self) -> KeyReport:
        return KeyReport(operation="list-keys", expected=2, answered=2, keys={"abc": 2}, primary_keys={"abc": 2})

    async def show_key(self) -> str:
        return "a2V5"

    async def rotate_keys(self, key: str, *, allow_absent: bool) -> tuple[tuple[KeyReport, ...], RotationEnded]:
        if key == "bad":
            raise InvalidRequestError("the key is no base64 of 16, 24 or 32 bytes")
        end = RotationEnded(
            is_done=allow_absent, step=RotationStep.INSTALL, reason="" if allow_absent else "real failed"
        )
        return (await self.list_keys(),), end
