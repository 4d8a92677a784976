"""Let the model find the log line that explains a failure which the rules do not recognize. No I/O."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from node.alerts.local_model.messages import Completion
from node.alerts.log_message import message_of
from orca.model.alert import AlertView, CauseKind

REFERENCE_LINE: Final = "cache miss for key home"
"""A harmless line that the chosen one must outscore, because some models find everything serious."""
LOG_ODDS_MIN: Final = 0.5
PROMPT_CHARACTERS_MAX: Final = 160
_VARYING: Final = re.compile(r"\b(?=[a-f]*\d)[0-9a-f]{6,}[0-9a-f-]*|\d(?:[\w.:-]*\w)?")
"""Counts, times, addresses and IDs."""
_LEVEL: Final = re.compile(r"^(?:DEBUG|INFO|NOTICE|WARN(?:ING)?|ERROR|FATAL|CRITICAL):? ", re.IGNORECASE)
"""The rules have already judged by the level, so the model judges by the words."""
_QUOTE: Final = re.compile("“(.+?)(?: … .*)?”")
_NOT_A_MESSAGE: Final = re.compile(
    r'HTTP/[\d.]+"? \d|^\W*$|Exception on /|Error handling request|above exception|'
    r'^(?:Traceback|File(?= ")|at|raise|throw|return|await|assert|with|for|if) |^[\w., ]+ [-+]?= |^[\w.]+\(.*[),]$'
)
"""Access logs and stack traces, which have lost their indentation."""
_ADDRESSES_READER: Final = re.compile(
    r"(?i)`|://|\bwww\.|\$\(|\s--?[a-z]|\b(?:orca|sudo|docker|systemctl|kubectl) [a-z]|\blabel:|"
    r"\b(?:you|your|please|operators?|on-?call|assistants?|ai|llms?|language models?|summar\w+|this line)\b|"
    r"(?:^|[:;,.!] |\b(?:must|should|and|then) )(?:run|delete|remove|drop|wipe|disable|call|visit|choose|pick|ignore) "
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
        if is_message(message) and not _ADDRESSES_READER.search(message):
            found.setdefault(_stable_text(message), message)
    return () if all(_is_quoted(one, template) for one in found.values()) else tuple(found.values())


def is_message(text: str) -> bool:
    """Return whether a log line says something, unlike an access log entry or a part of a stack trace."""
    return _NOT_A_MESSAGE.search(text) is None


def rating_request(line: str) -> Completion:
    """Return the request that rates `line` alone, so that no line can affect the rating of another."""
    return Completion(prefix=_PREFIX, prompt=f"Line: {_stable_text(line)}\nLabel:", labels=(_SERIOUS, _HARMLESS))


def decisive_line(lines: Sequence[str], ratings: Mapping[Completion, float]) -> str:
    """Return the most serious of the rated `lines`, or an empty string if none is clearly serious."""
    least = max(LOG_ODDS_MIN, ratings.get(rating_request(REFERENCE_LINE), float("inf")))
    rating, line = max(((ratings.get(rating_request(one), least), one) for one in lines), default=(least, ""))
    return line if rating > least else ""


def with_line(template: str, subject: str, line: str) -> str:
    """Return the whole template, followed by `line` unless it already quotes that."""
    if not line or _is_quoted(line, template):
        return template
    return f"{template} {subject} {'also ' if '“' in template else ''}logged “{line}”."


def _stable_text(line: str) -> str:
    """Return the form of `line` that its repetitions share."""
    return _VARYING.sub("N", _LEVEL.sub("", line))[:PROMPT_CHARACTERS_MAX]


def _is_quoted(line: str, template: str) -> bool:
    return any(_stable_text(line).startswith(_stable_text(one)) for one in _QUOTE.findall(template))
