"""The parts that responses of the API share: who responded, how current its state was, and who was silent.

Any node responds from its local state, so each response includes an `Observation`.
"""

import msgspec

from orca.model.ids import NodeId, StateRevision
from orca.model.units import WallMs


class View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class Observation(View, frozen=True):
    """The responding node, the time, and the staleness of its state.

    `state_revision` is the last log command it applied. `age_ms` is the time since the leader last confirmed that this
    is the latest (0 on the leader).
    """

    observer: NodeId
    at_ms: WallMs
    state_revision: StateRevision
    age_ms: int = 0


class NodeSilence(View, frozen=True):
    """A node that did not respond, so its data is missing. `age_ms` is the time since it was last seen."""

    node: NodeId
    name: str
    reason: str
    age_ms: int | None = None
