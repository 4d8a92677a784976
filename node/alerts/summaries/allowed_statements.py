"""The statements that a summary may use, each complete and true in isolation. No I/O."""

import re
from typing import Final

import msgspec

from orca.model.alert import AlertView, PossibleCause

PRINTED_MAX: Final = 4
CLAIMS_MAX: Final = 24
_CODES: Final = re.compile(r"(\d+) \((once|\d+ times)\)")
_HEAD: Final = re.compile(r"[:;] ")
_SPAN: Final = re.compile(r" within [^:;,]+$")


class Statements(msgspec.Struct, frozen=True, kw_only=True):
    """`claims` are established facts, `printed` are replica log lines, and `causes` are only possible."""

    subject: str
    is_service: bool
    claims: tuple[str, ...]
    printed: tuple[str, ...]
    causes: tuple[PossibleCause, ...]


def statements_of(alert: AlertView) -> Statements:
    """Return the alert's facts, with shortened forms of the headline and a sentence for each exit code."""
    name = alert.subject
    claims: list[str] = []
    for number, fact in enumerate(alert.facts):
        claims.append(fact)
        if number == 0:
            claims += _shorter(fact, name)
        elif fact.startswith("Exit codes: "):
            claims += [
                f"{who}exited with code {code}{often}"
                for code, times in _CODES.findall(fact)
                for who in (f"{name} ", "it ", "")
                for often in ("", f" {times}")
            ]
    return Statements(
        subject=name,
        is_service=alert.service is not None,
        claims=tuple(dict.fromkeys(claims))[:CLAIMS_MAX],
        printed=alert.output[:PRINTED_MAX],
        causes=alert.causes,
    )


def _shorter(headline: str, name: str) -> list[str]:
    """Return short forms of `headline`: the part before the colon, without the time span, and with “it” as subject."""
    head = _HEAD.split(headline, maxsplit=1)[0].removesuffix(".")
    found = [headline, head, _SPAN.sub("", head)]
    return [*found[1:], *(f"it {one.removeprefix(f'{name} ')}" for one in found if one.startswith(f"{name} "))]
