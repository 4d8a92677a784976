"""What the checks of an update have found in a project."""

import msgspec


class _Finding(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    pass


class PageFinding(_Finding, frozen=True, kw_only=True):
    """The last response for a page; a `status` of 0 means none. `location` is where its redirects have led."""

    status: int
    location: str = ""


class DatabaseFinding(_Finding, frozen=True, kw_only=True):
    """A database, whose server runs in `service` if it has one. Whatever could not be determined is empty.

    `identity` differs for a database that was recreated. `collations` has the version of each collation in use.
    """

    service: str = ""
    is_readable: bool = False
    identity: str = ""
    major: int = 0
    collations: dict[str, str] = {}
    filled_tables: tuple[str, ...] = ()
    empty_tables: tuple[str, ...] = ()
    is_verified: bool = False
    """Whether it has passed its own integrity check. If it has failed that, `damage` says how."""
    damage: str = ""


class Findings(_Finding, frozen=True, kw_only=True):
    """The pages by their address, and the databases by their name for users."""

    pages: dict[str, PageFinding] = {}
    databases: dict[str, DatabaseFinding] = {}
