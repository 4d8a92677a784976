"""Elect the next owner of replicated data, so that no acknowledged write is lost. No I/O and no clock.

The owner acknowledges a write only once a standby has it. The *guarantors* are all members that may be the only standby
with such a write. An election has a version. Each guarantor stores that version, refuses the old owner from then on,
and only then reports its final position. Once all have done so, the old owner can acknowledge nothing, whether or not
it is reachable, and the guarantor with the highest position has every acknowledged write.

A position is any ordered value, such as the end of a log or the number of a snapshot.
"""

from collections.abc import Container, Mapping
from typing import Any, NamedTuple, Protocol

from orca.model.ids import NodeId


class _Ordered(Protocol):
    def __lt__(self, other: Any, /) -> bool: ...


class FinalReport[Position: _Ordered](NamedTuple):
    """The `position` of a member after it stored `version`. Data that is replaced or rewound gets another `data_id`."""

    data_id: str
    version: int
    position: Position


class Winner(NamedTuple):
    """The member that takes over, and the guarantors that remain as its standbys."""

    data_id: str
    node: NodeId
    standbys: dict[str, NodeId]


def elect_owner[Position: _Ordered](
    guarantors: Mapping[str, NodeId],
    version: int,
    reports: Mapping[NodeId, FinalReport[Position]],
    *,
    oldest: Position,
    preferred: NodeId | None = None,
    unfit: Container[NodeId] = (),
    loads: Mapping[NodeId, int] | None = None,
) -> Winner | None:
    """Return the winner of the election `version`; None while no member is proved to have every acknowledged write.

    The caller must know that each such write is on one of the `guarantors`. A position below `oldest` dates from before
    the last owner, and cannot win. `preferred`, `unfit` and then the lowest of `loads` only decide between
    equal positions.
    """
    positions = {
        data_id: report.position
        for data_id, node in sorted(guarantors.items())
        if (report := reports.get(node)) is not None and (report.data_id, report.version) == (data_id, version)
    }
    if not _is_complete(guarantors, positions) or max(positions.values()) < oldest:
        return None
    winner = _most_current(guarantors, positions, preferred, unfit, loads or {})
    standbys = {data_id: guarantors[data_id] for data_id in positions if data_id != winner}
    return Winner(winner, guarantors[winner], standbys)


def _is_complete[Position: _Ordered](guarantors: Mapping[str, NodeId], positions: Mapping[str, Position]) -> bool:
    return bool(positions) and positions.keys() == guarantors.keys()


def _most_current[Position: _Ordered](
    guarantors: Mapping[str, NodeId],
    positions: Mapping[str, Position],
    preferred: NodeId | None,
    unfit: Container[NodeId],
    loads: Mapping[NodeId, int],
) -> str:
    def rank(data_id: str) -> tuple[Position, bool, bool, int]:
        node = guarantors[data_id]
        return positions[data_id], node == preferred, node not in unfit, -loads.get(node, 0)

    return max(positions, key=rank)
