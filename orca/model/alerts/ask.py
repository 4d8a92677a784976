"""API bodies for `orca ask`: statements with citations and follow-up commands."""

import enum

import msgspec

from orca.model.alerts.views import Overview
from orca.model.observation import NodeSilence, Observation
from orca.model.units import WallMs


class CitationKind(enum.Enum):
    """Source of a statement: an event, a metric (`figure`), an alert or the current state."""

    EVENT = "event"
    FIGURE = "figure"
    ALERT = "alert"
    STATE = "state"


class Citation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Evidence for a statement: an event message, a metric name or an alert ID.

    `at_ms` is its time and `node` the name of the reporting node, if any.
    """

    kind: CitationKind
    text: str
    at_ms: WallMs | None = None
    node: str = ""


class Statement(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One statement of an answer. `command` shows more detail or fixes the problem."""

    text: str
    citation: Citation
    command: str


class AlertDigest(msgspec.Struct, frozen=True, kw_only=True):
    """A summary of the firing alerts, or of a period.

    `broken` has one statement for each incident, the worst first. `first_step` is null if no alert is firing. `gaps`
    say what the summary may lack. `overview` is the short form of it all. Without `since_ms`, there is no period.
    """

    observation: Observation
    headline: str
    broken: tuple[Statement, ...] = ()
    changed: tuple[Statement, ...] = ()
    first_step: Statement | None = None
    gaps: tuple[str, ...] = ()
    overview: Overview | None = None
    since_ms: int | None = None
    until_ms: int | None = None


class AnswerReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The answer to `question`.

    `topic` is the detected kind of question, and `about` the names it refers to (empty for the whole cluster). If the
    question has no answer, `reason` says why, and any statements are a fallback. Without a topic, `examples` lists
    supported questions. `left_out` lists ignored words.
    `model` names the language model, if it chose the topic. For a summary, `digest` has the statements in groups.
    """

    observation: Observation
    question: str
    topic: str = ""
    about: tuple[str, ...] = ()
    statements: tuple[Statement, ...] = ()
    reason: str = ""
    left_out: tuple[str, ...] = ()
    examples: tuple[str, ...] = ()
    silent: tuple[NodeSilence, ...] = ()
    model: str = ""
    digest: AlertDigest | None = None
