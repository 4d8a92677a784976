"""Typed progress updates that commands pass to a callback."""

from collections.abc import Callable

import msgspec

from orca.commands.rollout_tracker import RolloutStep
from orca.model.deploys.requests import ServiceChange


class BlobUploaded(msgspec.Struct, frozen=True, kw_only=True):
    """A blob is on the node. `is_new` is false if it was already there."""

    digest: str
    bytes_total: int
    is_new: bool


class BuildStarted(msgspec.Struct, frozen=True, kw_only=True):
    """An image build has started."""

    tag: str
    context: str


class BuildLine(msgspec.Struct, frozen=True, kw_only=True):
    """One line of the builder's output."""

    tag: str
    text: str


class SpecWarning(msgspec.Struct, frozen=True, kw_only=True):
    """A warning about the deployed files."""

    text: str


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """A step that the command takes besides the deploy itself."""

    text: str


class Accepted(msgspec.Struct, frozen=True, kw_only=True):
    """The node committed these changes."""

    changes: tuple[ServiceChange, ...]


class Waiting(msgspec.Struct, frozen=True, kw_only=True):
    """The latest state of the awaited rollouts."""

    step: RolloutStep


class Reconnecting(msgspec.Struct, frozen=True, kw_only=True):
    """The connection to the node was lost while waiting. Workloads keep running."""

    reason: str


type Progress = BlobUploaded | BuildStarted | BuildLine | SpecWarning | Notice | Accepted | Waiting | Reconnecting
type Report = Callable[[Progress], None]
"""Progress callback. Must not block."""


def ignore(_: Progress) -> None:
    """Discard a progress update."""
