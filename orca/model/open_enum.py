"""An enumeration to which a later release may add values."""

import enum
import re
from functools import lru_cache
from typing import Any


class OpenEnum(enum.Enum):
    """Decodes an unknown value to a member of its own, which encodes to the same value and is not listed."""

    @classmethod
    def _missing_(cls, value: object) -> Any:
        return _unknown_member(cls, value) if isinstance(value, str) and value.isprintable() and value else None


def is_known(member: OpenEnum) -> bool:
    """Return whether this release defines `member`."""
    return type(member).__members__.get(member.name) is member


@lru_cache(maxsize=1024)
def _unknown_member(kind: type[OpenEnum], value: str) -> OpenEnum:
    member = object.__new__(kind)
    member._name_, member._value_ = re.sub(r"\W", "_", value).upper(), value
    return member
