"""Recognize the `x-` keys of a Compose file that are meant for Orca, so that none is ignored by mistake."""

import re
from typing import Final

EXTENSION: Final = "x-orca"
_OWN: Final = re.compile(r"x-orca([-_.].*)?", re.IGNORECASE | re.DOTALL)
_TYPO: Final = re.compile(r"x-(.?o?rca|o.?r?ca|or.?c?a|orc.?a?|orca.|roca|ocra|orac)", re.IGNORECASE)
_PLACES: Final = {
    "x-orca-restart": "healthcheck",
    "x-orca-rebalance": "deploy.placement",
    **dict.fromkeys(("x-orca-shared", "x-orca-data"), "volumes, in the long syntax"),
}


def is_own_extension(key: str) -> bool:
    """Return whether `key` is `x-orca` or starts with that word."""
    return _OWN.fullmatch(key) is not None


def is_misspelt_extension(key: str) -> bool:
    """Return whether `key` is one typing error away from `x-orca`. It may also belong to another tool."""
    return _TYPO.fullmatch(key) is not None


def placement_advice(key: str) -> str:
    """Say where the settings under `key` belong."""
    if key in _PLACES:
        return f"it belongs in a service's {_PLACES[key]}"
    return f"Orca's settings belong in an `{EXTENSION}:` block directly under a service"
