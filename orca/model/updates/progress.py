"""The request for a rehearsed deploy, and its progress."""

from typing import Annotated, Final

import msgspec

from orca.model.ids import ProjectName
from orca.model.open_enum import OpenEnum
from orca.model.previews import BudgetBytes
from orca.model.units import WallMs
from orca.model.updates.setting import (
    DOWNTIME_S_MAX,
    DOWNTIME_S_MIN,
    EXEMPT_MAX,
    EXEMPT_PATTERN,
    PAGE_PATTERN,
    PAGES_MAX,
)

REHEARSAL_MARK: Final = "rehearsed"
"""The git hook creates this file in its scratch directory, so that the node gives it the time for an update."""
_Page = Annotated[str, msgspec.Meta(pattern=PAGE_PATTERN)]
_Exemption = Annotated[str, msgspec.Meta(pattern=EXEMPT_PATTERN)]


class RehearsalRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Makes a deploy an update. Its fields override the project's `updates` setting, or add to its `exempt`."""

    check: Annotated[tuple[_Page, ...], msgspec.Meta(max_length=PAGES_MAX)] = ()
    downtime_s: Annotated[float, msgspec.Meta(ge=DOWNTIME_S_MIN, le=DOWNTIME_S_MAX)] | None = None
    exempt: Annotated[tuple[_Exemption, ...], msgspec.Meta(max_length=EXEMPT_MAX)] = ()
    budget_bytes: BudgetBytes | None = None
    allows_outgoing: bool = False


class UpdatePhase(OpenEnum):
    """The steps of an update in their order, and then its outcomes."""

    CONTROL = "control"
    REHEARSING = "rehearsing"
    PREPARING = "preparing"
    SHUTTING = "shutting"
    KEEPING = "keeping"
    APPLYING = "applying"
    UNDOING = "undoing"
    RETURNING = "returning"

    DONE = "done"
    REFUSED = "refused"
    ABANDONED = "abandoned"
    UNDONE = "undone"
    FAILED = "failed"

    @property
    def has_ended(self) -> bool:
        """Whether this is an outcome."""
        return self in _OUTCOMES

    @property
    def affects_production(self) -> bool:
        """Whether the update has the project to itself. Before that, a user's change ends the update."""
        return not self.has_ended and self not in {UpdatePhase.CONTROL, UpdatePhase.REHEARSING, UpdatePhase.PREPARING}


_OUTCOMES: Final = {
    UpdatePhase.DONE: "the update is applied",
    UpdatePhase.REFUSED: "the release failed its rehearsal, and nothing was changed",
    UpdatePhase.ABANDONED: "the update was not applied",
    UpdatePhase.UNDONE: "the update failed and was undone",
    UpdatePhase.FAILED: "the update failed, and the earlier release is not back in service",
}
UPDATE_STEPS: Final = {
    UpdatePhase.CONTROL: "starting the present release on a copy of the data",
    UpdatePhase.REHEARSING: "rehearsing the new release on the copy",
    UpdatePhase.PREPARING: "deleting the copy and fetching the images",
    UpdatePhase.SHUTTING: "making clients wait",
    UpdatePhase.KEEPING: "stopping the services and keeping their data",
    UpdatePhase.APPLYING: "starting and checking the new release",
    UpdatePhase.UNDOING: "bringing back the earlier release",
    UpdatePhase.RETURNING: "starting the earlier release",
    **_OUTCOMES,
}


class UpdateView(msgspec.Struct, frozen=True, kw_only=True):
    """A project's latest update. `text` describes its phase, with the `failure` if there is one.

    `rehearsal` says what the rehearsal has checked, once that has passed. Clients had to wait for `waited_s`.
    """

    id: str
    project: ProjectName
    phase: UpdatePhase
    text: str
    actor: str
    began_at_ms: WallMs
    ended_at_ms: WallMs | None = None
    rehearsal: str = ""
    failure: str = ""
    waited_s: float | None = None
