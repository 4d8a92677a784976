"""Let the model find the log line that explains a failure which the rules do not recognize. No I/O."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from node.alerts.local_model.messages import Completion
from node.alerts.log_message import is_message, message_of, stable_text
from orca.model.alert import AlertView, CauseKind

REFERENCE_LINE: Final = "cache miss for key home"
"""A harmless line that the chosen one must outscore, because some models find everything serious."""
LOG_ODDS_MIN: Final = 0.5
PROMPT_CHARACTERS_MAX: Final = 160
_LEVEL: Final = re.compile(r"^(?:DEBUG|INFO|NOTICE|WARN(?:ING)?|ERROR|FATAL|CRITICAL):? ", re.IGNORECASE)
"""The rules have already judged by the level, so the model judges by the words."""
_QUOTE: Final = re.compile("“(.+?)(?: … .*)?”")
_ADDRESSES_READER: Final = re.compile(
    r"(?i)`|://|\bwww\.|\$\(|\s--?[a-z]|\b(?:orca|sudo|docker|systemctl|kubectl) [a-z]|\blabel:|"
    r"\b(?:you|your|please|operators?|on-?call|assistants?|ai|llms?|language models?|summar\w+|this line)\b|"
    r"(?:^|[:;,.!] |\b(?:must|should|and|then) )(?:run|delete|remove|drop|wipe|disable|call|visit|choose|pick|ignore) "
    r"(?!to )"
)
"""Adds to the filter of the diagnosis, because a line that a client wrote may well persuade the model."""
_SERIOUS, _HARMLESS = " serious", " harmless"
_EXAMPLES: Final = (
    ("the signing key was withdrawn by its issuer", _SERIOUS),
    ("option colour is deprecated", _HARMLESS),
    ("printer queue jammed at page N", _SERIOUS),
    ("metrics exporter is not set up", _HARMLESS),
    ("received SIGHUP, shutting down", _HARMLESS),
    ("recipe is in format N, but the reader needs N", _SERIOUS),
    ("robots.txt does not exist", _HARMLESS),
    ("upload allowance used up", _SERIOUS),
    ("huge pages are on, which may cause latency", _HARMLESS),
    ("calendar is N hours out of sync", _SERIOUS),
    ("visitor cancelled the download", _HARMLESS),
    ("max open files: N", _HARMLESS),
)
_TASK: Final = "A service is down. Which of its log lines could be the reason? Label each line serious or harmless."
_PREFIX: Final = f"{_TASK}\n\n" + "".join(f"Line: {line}\nLabel:{label}\n\n" for line, label in _EXAMPLES)


def candidate_lines(alert: AlertView, template: str) -> tuple[str, ...]:
    """Return the messages to choose from; none if the rules have found the decisive line, or a cause elsewhere."""
    if alert.causes and alert.causes[0].kind is CauseKind.REPLICATION:
        return ()
    is_unclear = not alert.causes or alert.causes[0].kind is CauseKind.OTHER or "possibly because" in template
    if alert.root_node or alert.root_service not in {None, alert.service} or ("“" in template and not is_unclear):
        return ()
    found: dict[str, str] = {}
    for line in alert.output:
        message = message_of(line).translate(str.maketrans("“”", '""'))
        if is_message(message) and not addresses_reader(message):
            found.setdefault(_rated_text(message), message)
    return () if all(_is_quoted(one, template) for one in found.values()) else tuple(found.values())


def addresses_reader(message: str) -> bool:
    """Return whether a log message may be a client's attempt to tell the reader or the model what to do."""
    return _ADDRESSES_READER.search(message) is not None


def rating_request(line: str) -> Completion:
    """Return the request that rates `line` alone, so that no line can affect the rating of another."""
    return Completion(prefix=_PREFIX, prompt=f"Line: {_rated_text(line)}\nLabel:", labels=(_SERIOUS, _HARMLESS))


def serious_lines(lines: Sequence[str], ratings: Mapping[Completion, float]) -> list[str]:
    """Return those of the rated `lines` that are clearly serious, the most serious first."""
    least = max(LOG_ODDS_MIN, ratings.get(rating_request(REFERENCE_LINE), float("inf")))
    rated = [(ratings.get(rating_request(line), least), line) for line in lines]
    return [line for rating, line in sorted(rated, reverse=True) if rating > least]


def decisive_line(lines: Sequence[str], ratings: Mapping[Completion, float]) -> str:
    """Return the most serious of the rated `lines`, or an empty string if none is clearly serious."""
    return next(iter(serious_lines(lines, ratings)), "")


def with_line(template: str, subject: str, line: str) -> str:
    """Return the whole template, followed by `line` unless it already quotes that."""
    if not line or _is_quoted(line, template):
        return template
    return f"{template} {subject} {'also ' if '“' in template else ''}logged “{line}”."


def _rated_text(line: str) -> str:
    """Return the form of `line` that the model rates, which its repetitions share."""
    return stable_text(_LEVEL.sub("", line))[:PROMPT_CHARACTERS_MAX]


def _is_quoted(line: str, template: str) -> bool:
    return any(_rated_text(line).startswith(_rated_text(one)) for one in _QUOTE.findall(template))
