"""What a deploy would do that needs the user's consent. No I/O."""

import msgspec

from orca.model.ids import ProjectName
from orca.model.open_enum import OpenEnum


class HarmKind(OpenEnum):
    """What would be harmed."""

    FAILOVER = "failover"
    HISTORY = "history"
    DOMAIN = "domain"
    VOLUME = "volume"
    FILES = "files"
    STORED_VALUES = "stored-values"
    """The client finds this kind and the next, because only it knows the checkout."""
    UNTRACKED_FILES = "untracked-files"


class Harm(msgspec.Struct, frozen=True, kw_only=True):
    """One effect of a deploy, as a clause that follows "this deploy": `stops serving shop.example`."""

    kind: HarmKind
    project: ProjectName
    text: str
