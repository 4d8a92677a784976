"""Suggest a command for a typo, or for a verb of Docker or kubectl."""

import difflib
from typing import Final

from orca.cli.subcommands import SUBCOMMANDS

_EQUIVALENTS: Final = {
    "apply": ("deploy",),
    "create": ("deploy",),
    "update": ("deploy",),
    "get": ("ls", "ps", "nodes"),
    "pods": ("ps",),
    "describe": ("status NAME", "inspect NAME"),
    "delete": ("rm",),
    "destroy": ("down",),
    "kill": ("stop", "restart"),
    "diff": ("plan",),
    "edit": ("export",),
    "copy": ("cp",),
    "info": ("status",),
    "port-forward": ("forward",),
    "rollout": ("history", "rollback", "restart"),
    "config": ("context",),
    "oidc": ("sso",),
}


def did_you_mean(word: str) -> str:
    """Return a question that names the commands that `word` may stand for, or an empty string."""
    word, names = word[:64].lower(), [one.name for one in SUBCOMMANDS]
    found = _EQUIVALENTS.get(word) or [name for name in names if sorted(name) == sorted(word)]
    if not found:
        close = difflib.get_close_matches(word, [*names, *_EQUIVALENTS], n=2, cutoff=0.7)
        found = list(dict.fromkeys(one for match in close for one in _EQUIVALENTS.get(match, (match,))))
    return f"Did you mean {' or '.join(f'`orca {one}`' for one in found)}?" if found else ""
