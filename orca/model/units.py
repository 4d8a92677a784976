"""Parse and format quantities: `512Mi`, `1.5Gi`, `250m`, `0.5`, `1m30s`.

Invalid input is always an error that states the allowed forms, never "no limit".
"""

import re
from fractions import Fraction
from typing import Final, NewType

Instant = NewType("Instant", float)
"""Seconds on a monotonic clock. Only differences are meaningful."""

WallMs = NewType("WallMs", int)
"""Unix time in milliseconds, for display and records. Never use it for ordering."""

Bytes = NewType("Bytes", int)
MilliCpu = NewType("MilliCpu", int)
"""Thousandths of one core."""

_BYTE_FACTORS: Final = {
    "": 1,
    "b": 1,
    "k": 10**3,
    "kb": 10**3,
    "m": 10**6,
    "mb": 10**6,
    "g": 10**9,
    "gb": 10**9,
    "t": 10**12,
    "tb": 10**12,
    "ki": 2**10,
    "kib": 2**10,
    "mi": 2**20,
    "mib": 2**20,
    "gi": 2**30,
    "gib": 2**30,
    "ti": 2**40,
    "tib": 2**40,
}
_NUMBER: Final = r"([0-9]{1,15}(?:\.[0-9]{1,9})?)"
_BYTES: Final = re.compile(_NUMBER + r" ?([A-Za-z]{0,3})")
_CPU: Final = re.compile(_NUMBER + r"(m?)")
_DURATION_PART: Final = re.compile(_NUMBER + r"(ms|us|s|m|h|d)")
_DURATION_FACTORS: Final = {
    "us": Fraction(1, 10**6),
    "ms": Fraction(1, 1000),
    "s": Fraction(1),
    "m": Fraction(60),
    "h": Fraction(3600),
    "d": Fraction(86400),
}
BYTES_MAX: Final = 2**60
CPU_MILLI_MAX: Final = 1_000_000
DURATION_S_MAX: Final = 366 * 86400


def parse_bytes(text: str | int) -> Bytes:
    """Parse a size in bytes: `512Mi`, `1.5Gi`, `64M`, `1048576`.

    `K M G T` are powers of 1000 and `Ki Mi Gi Ti` powers of 1024. Case is ignored, so `512m` is 512 million bytes.
    Raises ValueError for other forms, fractional bytes and more than 2**60.
    """
    if isinstance(text, int):
        number, unit = Fraction(text), ""
    else:
        match = _BYTES.fullmatch(text.strip())
        if match is None or match[2].lower() not in _BYTE_FACTORS:
            raise ValueError(f"invalid size {text!r}: expected a value such as 512Mi, 1.5Gi, 64M or 1048576")
        number, unit = Fraction(match[1]), match[2].lower()
    amount = number * _BYTE_FACTORS[unit]
    if amount.denominator != 1:
        raise ValueError(f"{text!r} is not a whole number of bytes")
    if not 0 < amount <= BYTES_MAX:
        raise ValueError(f"{text!r} is out of range: must be between 1 and 2**60 bytes")
    return Bytes(int(amount))


def parse_cpu(text: str | float) -> MilliCpu:
    """Parse a CPU amount into millicores: `250m`, `0.5`, `2`. Raises ValueError outside 1m to 1,000 cores."""
    shown = str(text) if isinstance(text, str) else repr(text)
    match = _CPU.fullmatch(shown.strip())
    if match is None:
        raise ValueError(f"invalid CPU amount {shown}: expected a value such as 0.5, 2 or 250m (thousandths of a core)")
    milli = Fraction(match[1]) * (1 if match[2] else 1000)
    if milli.denominator != 1:
        raise ValueError(f"{shown} is finer than a thousandth of a core; use a value such as 250m or 0.25")
    if not 0 < milli <= CPU_MILLI_MAX:
        raise ValueError(f"{shown} is out of range: must be between 1m and 1000 cores")
    return MilliCpu(int(milli))


def parse_duration_s(text: str | float) -> float:
    """Parse a duration into seconds: `500ms`, `10s`, `1m30s`, `2h`, or a number. Raises ValueError above 366 days."""
    if isinstance(text, (int, float)):
        seconds = Fraction(text)
    else:
        stripped = text.strip()
        parts = [(match[1], match[2]) for match in _DURATION_PART.finditer(stripped)]
        if not parts or "".join(number + unit for number, unit in parts) != stripped:
            raise ValueError(f"invalid duration {text!r}: expected a value such as 500ms, 10s, 1m30s or 2h")
        seconds = sum((Fraction(n) * _DURATION_FACTORS[unit] for n, unit in parts), Fraction(0))
    if not 0 <= seconds <= DURATION_S_MAX:
        raise ValueError(f"{text!r} is out of range: must be between 0 s and 366 days")
    return float(seconds)


def format_bytes(amount: int) -> str:
    """Format a size with at most four digits and a binary unit: `512 MiB`."""
    value = float(amount)
    for unit in ("B", "KiB", "MiB", "GiB", "TiB"):
        if value < 1000 or unit == "TiB":
            break
        value /= 1024
    return f"{value:.0f} {unit}" if unit == "B" or value >= 10 else f"{value:.1f} {unit}"


def format_cpu(milli: int) -> str:
    """Format millicores as cores: `0.25`, `2`."""
    return f"{milli / 1000:g}"


def format_duration(seconds: float) -> str:
    """Format a duration with at most two units: `350ms`, `4.2s`, `1m30s`, `3d4h`."""
    if seconds < 0:
        return "-" + format_duration(-seconds)
    if seconds < 1:
        return f"{seconds * 1000:.0f}ms"
    if seconds < 10:
        return f"{seconds:.1f}".removesuffix(".0") + "s"
    whole = round(seconds)
    for size, unit, lower_size, lower in ((86400, "d", 3600, "h"), (3600, "h", 60, "m"), (60, "m", 1, "s")):
        if whole >= size:
            rest = whole % size // lower_size
            return f"{whole // size}{unit}" + (f"{rest}{lower}" if rest else "")
    return f"{whole}s"


def is_in_future(at_ms: float, now_ms: float) -> bool:
    """Return whether a recorded time is over five minutes ahead. Then a clock was wrong, and nothing should wait."""
    return at_ms > now_ms + 300_000
