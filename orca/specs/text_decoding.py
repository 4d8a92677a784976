"""Decode the bytes of a service file."""

from typing import Final

from orca.errors import PayloadTooLargeError, Problem
from orca.specs.error_collector import Findings

SPEC_BYTES_MAX: Final = 2**20


def decode_text(text: bytes | str, filename: str, findings: Findings) -> str | None:
    """Decode UTF-8 with or without a byte order mark, or record a problem. Raises PayloadTooLargeError."""
    if len(text) > SPEC_BYTES_MAX:
        raise PayloadTooLargeError(
            f"{filename} has {len(text)} bytes; the limit for a service file is {SPEC_BYTES_MAX} (1 MiB)",
            problems=(Problem(message="the file is too large", file=filename, line=1, allowed="at most 1 MiB"),),
        )
    findings.spend(1, filename, characters=len(text))
    try:
        raw = text if isinstance(text, bytes) else text.encode()
    except UnicodeEncodeError as problem:
        line = text.count("\n", 0, problem.start) + 1 if isinstance(text, str) else 1
        findings.refuse(line, "", "unpaired Unicode surrogate", "Unicode text", file=filename)
        return None
    try:
        return raw.decode("utf-8-sig")
    except UnicodeDecodeError as problem:
        line = raw.count(b"\n", 0, problem.start) + 1
        findings.refuse(line, "", f"byte 0x{raw[problem.start]:02x} is not valid UTF-8", "UTF-8 text", file=filename)
        return None
