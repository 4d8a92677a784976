"""Resolve an alert by its ID or subject. No I/O."""

from orca.commands.ambiguous_names import narrow
from orca.errors import InvalidRequestError, NotFoundError
from orca.model.alerts.views import AlertsReply, AlertView
from orca.model.ids import ServiceId, display_name, split_service_id


def resolve_alerts(reply: AlertsReply, name: str) -> tuple[AlertView, ...]:
    """Return the alerts that match `name`: an ID, a subject, or a service that they concern.

    A service may be named without its project if that is unambiguous. Raises NotFoundError listing the known alerts, or
    InvalidRequestError.
    """
    found = tuple(one for one in reply.alerts if name in (one.id, one.subject, *_services(one), *_short_names(one)))
    if found:
        return found
    rule, _, short = name.rpartition(":")
    of_rule = [one for one in reply.alerts if rule in {"", one.rule.value}]
    named = dict.fromkeys(
        service for one in of_rule for service in _services(one) if short in {split_service_id(service)[1], service}
    )
    named = dict.fromkeys(narrow(list(named)))
    if len(named) > 1:
        raise InvalidRequestError(f"{name[:80]!r} is ambiguous; use one of: {', '.join(named)}")
    found = tuple(one for one in of_rule if not named.keys().isdisjoint(_services(one)))
    found = found or tuple(one for one in reply.alerts if name in one.stands_for)
    if not found:
        known = ", ".join(one.id for one in reply.alerts[:20]) or "none"
        raise NotFoundError(f"no such alert {name[:80]!r}; known alerts: {known}")
    return found


def _services(alert: AlertView) -> list[ServiceId]:
    return [one for one in (alert.service, alert.root_service, *alert.affected) if one is not None]


def _short_names(alert: AlertView) -> list[str]:
    return [display_name(one) for one in _services(alert)]
