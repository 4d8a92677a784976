"""The wording about drills that the node and the CLI share."""

from typing import Final

DRILL_SUMMARY: Final = (
    "is a drill: it makes no backups, runs no schedules, changes no DNS and sends no notifications, and its services "
    "cannot connect to the outside"
)
TAKE_OVER: Final = "--take-over"
TAKE_OVER_HINT: Final = f"to rehearse, add --drill; to replace it, shut it down first, or add {TAKE_OVER}"
"""The hint of the error that the original is alive. `orca init` recognizes that error by it."""


def take_over_question(problem: str) -> str:
    """Return the question for a user who is told that the original is alive."""
    return f"{problem}. Both clusters would run the jobs and change the DNS records. Restore anyway?"
