"""The `updates` setting of a project."""

import enum
from typing import Final

import msgspec

DOWNTIME_S_MIN: Final = 10.0
DOWNTIME_S_MAX: Final = 7_200.0
PAGES_MAX: Final = 20
EXEMPT_MAX: Final = 100
EXEMPT_PATTERN: Final = r"^[^\x00-\x1f]{1,200}(?![\s\S])"
PAGE_PATTERN: Final = r"^/[!-~]{0,1000}(?![\s\S])"
"""A path with its query, as it appears in a request line."""


class UpdateMode(enum.Enum):
    """What Orca does when a tag refers to a new image."""

    AUTO = "auto"
    NOTIFY = "notify"


class UpdateSetting(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A new image is applied `wait_s` after it was first seen, at the next time of the cron expression `at`.

    The pages in `check` must respond as before. Clients may have to wait for `downtime_s`.
    The checks leave out the tables and files that match a pattern of `exempt`. The rehearsal's volumes
    may grow by `budget_bytes`, and it `allows_outgoing` traffic on request.
    """

    mode: UpdateMode = UpdateMode.AUTO
    at: str = ""
    wait_s: float = 3 * 86_400.0
    check: tuple[str, ...] = ("/",)
    downtime_s: float = 300.0
    exempt: tuple[str, ...] = ()
    budget_bytes: int | None = None
    allows_outgoing: bool = False
