"""Read the error message in a response of an OpenAI-compatible endpoint. No I/O."""

import re
from typing import Final

import msgspec

from node.core.secrets.redaction import REDACTED
from orca.errors import UNREADABLE

CHARACTERS_MAX: Final = 400
_BODY_BYTES_MAX: Final = 4096
_DEPTH_MAX: Final = 5
_KEY_PART_CHARACTERS: Final = 8
_WORD: Final = re.compile(r"[^\s'\"`,;()]+")
_MASKED: Final = re.compile(r"\w(?:\*{3,}|\.{3}|…)\w|\*{3,}\w|-(?:\*{3,}|\.{3})")
"""An abbreviated key, such as `sk-ab***yz`, which OpenAI and LiteLLM quote when they reject it."""


def error_message(body: bytes, key: str, *, is_success: bool) -> str:
    """Return the error in `body` on one line and without the API `key`; empty if there is none.

    Some gateways report an error with a status that `is_success`; then only an `error` field counts.
    """
    try:
        document = msgspec.json.decode(body)
    except UNREADABLE:
        text = "" if is_success else re.sub(r"<[^<>]*>", " ", body[:_BODY_BYTES_MAX].decode(errors="replace"))
    else:
        if is_success:
            document = document.get("error") if isinstance(document, dict) else None
        text = _message_in(document, _DEPTH_MAX)[:_BODY_BYTES_MAX]
    text = " ".join("".join(one if one.isprintable() else " " for one in text).split())
    if key:
        text = _WORD.sub(lambda word: REDACTED if _reveals(word[0], key) else word[0], text.replace(key, REDACTED))
    return text if len(text) <= CHARACTERS_MAX else f"{text[:CHARACTERS_MAX]}…"


def _message_in(value: object, depth: int) -> str:
    """Servers nest the message differently, and some name the rejected parameter only in `param` or `loc`."""
    if isinstance(value, str):
        return value
    if depth and isinstance(value, list):
        return "; ".join(filter(None, (_message_in(one, depth - 1) for one in value)))
    if not depth or not isinstance(value, dict):
        return ""
    found = (_message_in(value.get(name), depth - 1) for name in ("message", "error", "detail", "msg"))
    message = next(filter(None, found), "")
    place = value.get("param") or value.get("loc")
    parameter = place[-1] if isinstance(place, list) and place else place
    return f"{parameter}: {message}" if isinstance(parameter, str) and parameter not in message else message


def _reveals(word: str, key: str) -> bool:
    parts = (word[at : at + _KEY_PART_CHARACTERS] for at in range(len(word) - _KEY_PART_CHARACTERS + 1))
    return _MASKED.search(word) is not None or any(part in key for part in parts)
