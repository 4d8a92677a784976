"""Tie an action to the plan that a user has confirmed. No I/O."""

import hashlib

import msgspec

from orca.errors import ConflictError


def plan_digest(*decisions: object) -> str:
    """Return a digest of everything that decides what an action does."""
    encoded = msgspec.json.encode(decisions, order="sorted")
    return hashlib.sha256(encoded).hexdigest()[:16]


def check_plan(action: str, confirmed: str, present: str) -> None:
    """Raise ConflictError if a digest was `confirmed`, and the `present` plan has another."""
    if confirmed and confirmed != present:
        raise ConflictError(f"the {action} would no longer do what its plan showed; nothing was changed")
