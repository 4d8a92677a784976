"""Carry an error's hint inside the reason of a replica's status, which every release shows. No I/O."""

from typing import Final

_SEPARATOR: Final = "; hint: "


def with_hint(message: str, hint: str) -> str:
    """Return `message` followed by `hint`, if there is one."""
    return f"{message.rstrip('.')}{_SEPARATOR}{hint.removesuffix('.')}" if hint else message


def split_hint(reason: str) -> tuple[str, str]:
    """Return the message and the hint of `reason`; the hint is empty if there is none."""
    message, _, hint = reason.partition(_SEPARATOR)
    return message, hint
