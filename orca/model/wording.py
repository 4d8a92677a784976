"""API bodies for what a node has put into words or counted, so that every client shows the same."""

import msgspec

from orca.model.open_enum import OpenEnum


class Tone(OpenEnum):
    """How much attention something needs, from most to least."""

    BAD = "bad"
    WARN = "warn"
    INFO = "info"
    GOOD = "good"
    MUTED = "muted"


class Condition(msgspec.Struct, frozen=True):
    """The state of a service or a project: as one `word` for scripts and narrow columns, and as a `label`."""

    word: str
    label: str
    tone: Tone

    @property
    def needs_attention(self) -> bool:
        """Whether it counts as unhealthy."""
        return self.tone in {Tone.BAD, Tone.WARN}


class Remark(msgspec.Struct, frozen=True):
    """A text for users. Commands in it are in backticks, and times are in UTC."""

    text: str
    tone: Tone


class ServiceCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The number of `services`, without their runs, and of those that are `unhealthy`. `text` says both.

    `replicas` should be running, including those of an update beside the old ones and those of failed jobs.
    """

    services: int
    unhealthy: int
    replicas: int
    ready: int
    failing: int
    text: str


class PlanText(msgspec.Struct, frozen=True, kw_only=True):
    """A plan in words: an optional table, `lines` and `warnings`. Times are in UTC.

    `effect` completes the sentence "This …", which a user confirms.
    """

    effect: str
    columns: tuple[str, ...] = ()
    rows: tuple[tuple[str, ...], ...] = ()
    lines: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
