"""Rewrite a JSON or logfmt record as the plain line that it stands for. No I/O."""

import json
import re
from typing import Any, Final

_LEVEL_KEYS: Final = ("level", "severity", "levelname", "lvl", "log.level")
_MESSAGE_KEYS: Final = ("msg", "message", "event")
_ERROR_KEYS: Final = ("error", "err", "exception", "exc_info", "stack_trace", "stack", "reason")
_NUMBERED_LEVELS: Final = {10: "trace", 20: "debug", 30: "info", 40: "warning", 50: "error", 60: "fatal"}
"""As in pino and Bunyan."""
_LOGFMT_CHARACTERS_MAX: Final = 2000
_FIELD: Final = re.compile(r'\s*([\w.-]+)=(?:"((?:[^"\\]|\\.)*)"?|(\S*))')
_ESCAPE: Final = re.compile(r'\\(["\\nrt])')
_CONTROLS: Final = str.maketrans("nrt", "\n\r\t")
_CONTEXT_KEY: Final = re.compile(r"t|ts|time|timestamp|caller|source|logger|pid|method|path|(?:request|trace|span)_?id")


def plain_line(text: str) -> str:
    """Return `[level] message: error` for a record, and any other line unchanged."""
    if not text.startswith("{"):
        return _from_logfmt(text[:_LOGFMT_CHARACTERS_MAX]) or text
    try:
        # Only the first record counts if threads have written several on one line.
        return _from_record(json.JSONDecoder().raw_decode(text)[0]) or text
    except ValueError, RecursionError:
        return text


def _from_logfmt(text: str) -> str:
    """Other fields follow the message, because they often hold the address or the value that it is about."""
    record: dict[str, str] = {}
    details, end = [], 0
    while (field := _FIELD.match(text, end)) is not None:
        key, quoted, bare = field.groups()
        if key not in (*record, *_LEVEL_KEYS, *_MESSAGE_KEYS, *_ERROR_KEYS) and not _CONTEXT_KEY.fullmatch(key):
            details.append(field[0].strip())
        record.setdefault(key, bare if quoted is None else _ESCAPE.sub(lambda one: one[1].translate(_CONTROLS), quoted))
        end = field.end()
    line = "" if text[end:].strip() or not _first(record, _MESSAGE_KEYS) else _from_record(record)
    return line and " ".join((line, *details))


def _from_record(record: dict[str, Any]) -> str:
    parts = [part for keys in (_MESSAGE_KEYS, _ERROR_KEYS) if (part := _text(_first(record, keys)))]
    if not parts:
        return ""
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
