"""The `updates` setting of a project."""

import enum
from typing import Final

import msgspec

DOWNTIME_S_MIN: Final = 10.0
DOWNTIME_S_MAX: Final = 7_200.0
PAGES_MAX: Final = 20
PAGE_PATTERN: Final = r"^/[!-~]{0,1000}(?![\s\S])"
"""A path with its query, as it appears in a request line."""


class UpdateMode(enum.Enum):
    """What Orca does when a tag refers to a new image."""

    AUTO = "auto"
    NOTIFY = "notify"


class UpdateSetting(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A new image is applied `wait_s` after it was first seen, at the next time of the cron expression `at`.

    The pages in `check` must respond as before. Clients may have to wait for `downtime_s`.
    """

    mode: UpdateMode = UpdateMode.AUTO
    at: str = ""
    wait_s: float = 3 * 86_400.0
    check: tuple[str, ...] = ("/",)
    downtime_s: float = 300.0
