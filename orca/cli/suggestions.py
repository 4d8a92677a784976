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


def similar_commands(word: str) -> list[str]:
    """Return the commands that `word` may stand for, some with a placeholder for their argument."""
    word, names = word[:64].lower(), [one.name for one in SUBCOMMANDS]
    if found := _EQUIVALENTS.get(word) or [name for name in names if sorted(name) == sorted(word)]:
        return list(found)
    close = difflib.get_close_matches(word, [*names, *_EQUIVALENTS], n=2, cutoff=0.7)
    return list(dict.fromkeys(one for match in close for one in _EQUIVALENTS.get(match, (match,))))


def did_you_mean(word: str) -> str:
    """Return a question that names the commands that `word` may stand for, or an empty string."""
    found = similar_commands(word)
    return f"Did you mean {' or '.join(f'`orca {one}`' for one in found)}?" if found else ""
