"""Reduce responses to what the client of release 0.1.0 can decode. No I/O.

It ignores a view's new fields, but rejects a whole response for an unknown field in a spec or an unknown enum value.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from orca.http import Request
from orca.model.alert import (
    AlertCausesReply,
    AlertRule,
    AlertsReply,
    AlertView,
    CauseKind,
    DiagnosisReply,
    PossibleCause,
    RulesReply,
)
from orca.model.core_api_view import ServiceReply, ServicesReply, ServiceView, StatusReply
from orca.model.options_for_older_nodes import without_file_owners
from orca.model.spec import ServiceSpec

_KNOWN_RULES: Final = """
crash-loop out-of-memory start-failed unhealthy rollout-failed copy-failed runtime-down store-full node-suspect
node-failed node-flapping node-cloned memory-pressure error-surge slow-answers queue-full node-memory disk-pressure
store-pressure clock-skew certificate-ends part-failed gpu-fault gpu-heat gpu-memory certificate-refused
webhook-failed quorum-at-risk backup-overdue gossip-slow gossip-false-positives scale-limit volume-lost standby-stale
relay-full own
"""
_NEWER_RULES: Final = frozenset(one for one in AlertRule if one.value not in _KNOWN_RULES.split())
_NEWER_CAUSES: Final = frozenset({CauseKind.ENGINE_DOWN, CauseKind.NETWORK_BLOCKED, CauseKind.NODE_DOWN})


def for_client(request: Request, reply: msgspec.Struct) -> msgspec.Struct:
    """Return `reply` in the form for the sender of `request`."""
    # Some of its requests have no User-Agent. The few other HTTP libraries without one send Accept-Encoding.
    agent = request.header("user-agent") or request.header("accept-encoding")
    if agent not in {None, "orca/0.1.0"}:
        return reply
    match reply:
        case StatusReply() | ServicesReply():
            return replace(reply, services=tuple(map(_service, reply.services)))
        case ServiceReply():
            return replace(reply, service=_service(reply.service), spec=_spec(reply.spec))
        case AlertsReply():
            return replace(reply, alerts=tuple(map(_alert, reply.alerts)))
        case AlertCausesReply():
            return replace(reply, alert=_alert(reply.alert))
        case DiagnosisReply():
            return replace(reply, causes=_causes(reply.causes))
        case RulesReply():
            return replace(reply, rules=tuple(one for one in reply.rules if one.rule not in _NEWER_RULES))
    return reply


def _spec(spec: ServiceSpec) -> ServiceSpec:
    schedule = spec.schedule and replace(spec.schedule, timeout_s=None)
    placement = replace(spec.placement, rebalance=True)
    return replace(without_file_owners(spec), standby=None, postgres=None, schedule=schedule, placement=placement)


def _service(view: ServiceView) -> ServiceView:
    return view if view.schedule is None else replace(view, schedule=replace(view.schedule, timeout_s=None))


def _alert(view: AlertView) -> AlertView:
    return replace(view, rule=AlertRule.OWN if view.rule in _NEWER_RULES else view.rule, causes=_causes(view.causes))


def _causes(causes: tuple[PossibleCause, ...]) -> tuple[PossibleCause, ...]:
    return tuple(replace(one, kind=CauseKind.OTHER) if one.kind in _NEWER_CAUSES else one for one in causes)
