"""The API's bodies for previews, which it calls copies of a project."""

import enum
from typing import Annotated, Final

import msgspec

from orca.model.ids import ProjectName
from orca.model.units import WallMs

LIFETIME_S_MAX: Final = 366 * 86_400
BUDGET_BYTES_MIN: Final = 16 * 2**20
BudgetBytes = Annotated[int, msgspec.Meta(ge=BUDGET_BYTES_MIN, le=2**60)]


class Allowance(enum.Enum):
    """What a copy does only on request."""

    OUTGOING = "outgoing"
    SCHEDULES = "schedules"
    BACKUPS = "backups"


class CopyRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Makes a new project a copy of `source`, with the data that it had at `at_ms`, or has now.

    A copy that exists keeps its data and what it `allows` already. It is deleted `expires_s` after this deploy.
    Its volumes may grow by `budget_bytes`, until a later deploy sets another budget.
    """

    source: ProjectName | None = None
    at_ms: Annotated[WallMs, msgspec.Meta(ge=0, le=2**53)] | None = None
    expires_s: Annotated[float, msgspec.Meta(ge=1, le=LIFETIME_S_MAX)] | None = None
    allows: Annotated[tuple[Allowance, ...], msgspec.Meta(max_length=16)] = ()
    budget_bytes: BudgetBytes | None = None


class CopyView(msgspec.Struct, frozen=True, kw_only=True):
    """A copy of `source`. `data` has the instant of each copied volume, and `allows` the values of `Allowance`.

    Until it `has_data`, that is being copied, or has ended in a `failure`. One that `is_expired` is being deleted.
    `budget_bytes` is null unless a deploy has set it.
    """

    project: ProjectName
    source: ProjectName
    data: dict[str, WallMs] = {}
    has_data: bool = False
    failure: str = ""
    domains: tuple[str, ...] = ()
    allows: tuple[str, ...] = ()
    expires_at_ms: WallMs | None = None
    is_expired: bool = False
    budget_bytes: int | None = None
