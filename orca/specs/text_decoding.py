"""Decode the bytes of a service file."""

from typing import Final

from orca.errors import InvalidRequestError, PayloadTooLargeError, Problem
from orca.specs.error_collector import Findings
from orca.text import decode_text

SPEC_BYTES_MAX: Final = 2**20


def decode_spec(text: bytes | str, filename: str, findings: Findings) -> str | None:
    """Return the text of a service file, or record a problem. Raises PayloadTooLargeError."""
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
        return decode_text(raw, filename)
    except InvalidRequestError as error:
        findings.refuse(error.problems[0].line, "", error.problems[0].message, "UTF-8 text", file=filename)
        return None
