"""What the checks of an update have found in one service."""

import msgspec


class _Finding(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    pass


class PageFinding(_Finding, frozen=True, kw_only=True):
    """The response at `url`. A `status` of 0 means none, and `location` is a redirect's target without its query."""

    url: str
    status: int
    location: str = ""


class DatabaseFinding(_Finding, frozen=True, kw_only=True):
    """A database at `path` in the container. Whatever could not be determined is empty.

    `identity` differs for a database that was created anew. `filled` is the number of its tables that have rows.
    """

    kind: str
    path: str
    identity: str = ""
    major: str = ""
    collation: str = ""
    filled: int | None = None
    is_checked: bool = False
    damage: str = ""


class Findings(_Finding, frozen=True, kw_only=True):
    """The pages and databases of one service."""

    pages: tuple[PageFinding, ...] = ()
    databases: tuple[DatabaseFinding, ...] = ()
