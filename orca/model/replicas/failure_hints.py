"""Hints about a replica. That of an error travels inside its status's reason, which every release shows. No I/O."""

from typing import Final

_SEPARATOR: Final = "; hint: "


def with_hint(message: str, hint: str) -> str:
    """Return `message` followed by `hint`, if there is one."""
    return f"{message.rstrip('.')}{_SEPARATOR}{hint.removesuffix('.')}" if hint else message


def split_hint(reason: str) -> tuple[str, str]:
    """Return the message and the hint of `reason`; the hint is empty if there is none."""
    message, _, hint = reason.partition(_SEPARATOR)
    return message, hint


def describe_overdue_stop(name: str) -> str:
    """Say that a replica of a Compose service does not stop in time, and what to do."""
    return (
        f"{name} has not exited on its stop signal, and is about to be killed; add `init: true` to the service, "
        "or raise `stop_grace_period` if it needs more time"
    )
