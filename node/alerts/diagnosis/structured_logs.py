"""Rewrite a JSON log record as the plain line that it stands for. No I/O."""

from typing import Any, Final

import msgspec

_LEVEL_KEYS: Final = ("level", "severity", "levelname", "lvl", "log.level")
_MESSAGE_KEYS: Final = ("msg", "message", "event")
_ERROR_KEYS: Final = ("error", "err", "exception", "exc_info", "stack_trace", "stack", "reason")
_NUMBERED_LEVELS: Final = {10: "trace", 20: "debug", 30: "info", 40: "warning", 50: "error", 60: "fatal"}
"""As in pino and Bunyan."""


def plain_line(text: str) -> str:
    """Return `[level] message: error` for a JSON record, and any other line unchanged."""
    if not text.startswith("{"):
        return text
    try:
        record = msgspec.json.decode(text, type=dict[str, Any])
    except (msgspec.MsgspecError, RecursionError):
        return text
    parts = [part for keys in (_MESSAGE_KEYS, _ERROR_KEYS) if (part := _text(_first(record, keys)))]
    if not parts:
        return text
    level = _first(record, _LEVEL_KEYS)
    name = _NUMBERED_LEVELS.get(level, "") if isinstance(level, int) else _text(level)
    return f"{f'[{name}] ' if name else ''}{': '.join(dict.fromkeys(parts))}"


def _first(record: dict[str, Any], keys: tuple[str, ...]) -> Any:
    return next((record[key] for key in keys if record.get(key)), None)


def _text(value: Any) -> str:
    """Return the line of a value that names the error: a Python traceback ends with it, others start with it."""
    if isinstance(value, dict):
        return ": ".join(one for key in ("type", "message") if isinstance(one := value.get(key), str))
    lines = value.strip().splitlines() if isinstance(value, str) else []
    if not lines:
        return ""
    unindented = [one for one in lines if one and not one[0].isspace()]
    return unindented[-1] if lines[0].startswith("Traceback") else lines[0]
