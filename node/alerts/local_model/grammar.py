"""Build expressions in GBNF, llama.cpp's grammar format. No I/O."""

from collections.abc import Iterable


def literal(text: str) -> str:
    """Return an expression that matches exactly `text`."""
    escaped = (one if one.isascii() and (one.isalnum() or one == " ") else f"\\U{ord(one):08x}" for one in text)
    return f'"{"".join(escaped)}"'


def one_of(texts: Iterable[str]) -> str:
    """Return an expression that matches any of `texts`."""
    return f"({' | '.join(map(literal, dict.fromkeys(texts)))})"
