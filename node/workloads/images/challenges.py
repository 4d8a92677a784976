"""Parse the challenges of `WWW-Authenticate` (RFC 9110, section 11.6.1). No I/O.

The parsers of `requests` and `authlib` take a header for one challenge, so the parameters of several overwrite each
other.
"""

import re
from typing import Final
from urllib.request import parse_http_list

_TOKEN: Final = r"[\w!#$%&'*+.^`|~-]+"  # noqa: S105 - the RFC's term for a name
_PARAMETER: Final = re.compile(rf"({_TOKEN})\s*=\s*(.*)")


def parse_challenges(header: str) -> dict[str, dict[str, str]]:
    """Return the parameters of each scheme's first challenge, with names in lower case.

    Commas separate the challenges, their parameters, and the values of several headers alike. A new challenge begins
    with each element that is not a parameter.
    """
    challenges: dict[str, dict[str, str]] = {}
    parameters: dict[str, str] = {}
    for element in filter(None, parse_http_list(header)):
        parameter = _PARAMETER.fullmatch(element)
        if parameter is None:
            scheme, *rest = element.split(maxsplit=1)
            parameters = {}
            challenges.setdefault(scheme.lower(), parameters)
            parameter = _PARAMETER.fullmatch("".join(rest))

        if parameter is not None:
            name, value = parameter.groups()
            parameters[name.lower()] = value.removeprefix('"').removesuffix('"')
    return challenges
