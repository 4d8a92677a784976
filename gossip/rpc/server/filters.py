"""Filters for event streams and member lists."""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from gossip.membership_interface import EventReceived, Member, MembersChanged, MembershipEvent, QueryReceived
from gossip.rpc.reply_codec import EVENT_OF, QUERY_EVENT, USER_EVENT
from gossip.rpc.requests import FilterMembers
from gossip.serf.filter_regex import Matcher, PatternError, compile_pattern
from orca.errors import InvalidRequestError

_EVERYTHING: Final = "*"
_NAMED: Final = (USER_EVENT, QUERY_EVENT)
_KINDS: Final = frozenset({*EVENT_OF.values(), *_NAMED, _EVERYTHING})
KINDS_MAX: Final = 64


class _Kind(NamedTuple):
    """An event type, optionally limited to events or queries with one name."""

    event: str
    name: str


class EventFilter:
    """A stream's event filter, such as `member-join,user:deploy`. An empty filter matches everything.

    Raises ValueError for an unknown event type.
    """

    def __init__(self, words: str) -> None:
        self._kinds = tuple(_kind(word) for word in (words or _EVERYTHING).split(","))
        if len(self._kinds) > KINDS_MAX or any(kind.event not in _KINDS for kind in self._kinds):
            raise ValueError(f"invalid event filter {words!r:.80}")

    def matches(self, news: MembershipEvent) -> bool:
        """Return whether the event matches the filter."""
        name = ""
        match news:
            case MembersChanged():
                event = EVENT_OF[news.change]
            case EventReceived():
                event, name = USER_EVENT, news.name
            case QueryReceived():
                event, name = QUERY_EVENT, news.name
        return any(
            kind.event == _EVERYTHING or (kind.event == event and kind.name in {"", name}) for kind in self._kinds
        )


def _kind(word: str) -> _Kind:
    for event in _NAMED:
        if word.startswith(f"{event}:"):
            return _Kind(event, word.removeprefix(f"{event}:"))
    return _Kind(word, "")


def member_selector(request: FilterMembers) -> Callable[[Member], bool]:
    """Return a predicate for the requested members; raise InvalidRequestError for an invalid expression."""
    tags = {tag: _compile_anchored(expression, f"tag {tag!r}") for tag, expression in request.tags.items()}
    status = _compile_anchored(request.status, "status") if request.status else None
    node = _compile_anchored(request.node, "name") if request.node else None

    def is_wanted(member: Member) -> bool:
        return (
            _all_match(tags, member.tags)
            and (status is None or status(member.status.name.lower()))
            and (node is None or node(member.node))
        )

    return is_wanted


def _all_match(patterns: Mapping[str, Matcher], tags: Mapping[str, str]) -> bool:
    return all(matches(tags.get(tag, "")) for tag, matches in patterns.items())


def _compile_anchored(expression: str, what: str) -> Matcher:
    try:
        # Anchor as Serf does, without a group: `a|b` means "starts with a, or ends with b".
        return compile_pattern(f"^{expression}$")
    except PatternError as error:
        raise InvalidRequestError(f"invalid regular expression for {what}: {error}") from error
