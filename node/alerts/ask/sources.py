"""The API routes that a question needs, beyond status, events and alerts. No I/O."""

from typing import Final, NamedTuple

from node.alerts.ask.question_parser import Question
from node.alerts.ask.topics import Topic


class Source(NamedTuple):
    """A route whose reply fills `field` of the facts. If it cannot be read, `what` is reported as unchecked."""

    field: str
    path: str
    what: str
    command: str


AUDIT_RECORDS_MAX: Final = 1000
_AUDIT: Final = Source("audit", "/v1/audit", "changes to nodes, tokens and cluster settings", "orca audit")
_LOSS: Final = Source("loss", "/v1/doctor/if-lost", "the effect on services and data", "orca doctor --if-lost")
_ADDRESS: Final = Source("address", "/v1/public-address", "DNS records and floating IPs", "orca address")
_BACKUPS: Final = Source("backups", "/v1/backups", "the schedule and failures of backups", "orca backup ls")
_CERTIFICATES: Final = Source("certificates", "/v1/certificates", "the certificates of domains", "orca certs")
_CHANNELS: Final = Source("channels", "/v1/channels", "notification channels", "orca alerts")
_DOCTOR: Final = Source("doctor", "/v1/doctor", "the nodes' disks, clocks and connections", "orca doctor")
_ROUTES: Final = Source("routes", "/v1/routes", "routes", "orca routes")
_VOLUMES: Final = Source("volumes", "/v1/volumes", "volumes", "orca volume ls")
_BY_TOPIC: Final[dict[Topic | None, tuple[Source, ...]]] = {
    Topic.AUTHOR: (_AUDIT,),
    Topic.CHANGES: (_AUDIT,),
    Topic.BACKUPS: (_BACKUPS, _VOLUMES),
    Topic.STORAGE: (_VOLUMES,),
    Topic.REPLICATION: (_VOLUMES,),
    Topic.CERTIFICATES: (_CERTIFICATES,),
    Topic.DOMAINS: (_ROUTES, _CERTIFICATES, _ADDRESS),
    Topic.SPACE: (_DOCTOR,),
    Topic.NETWORK: (_DOCTOR,),
    Topic.CLOCK: (_DOCTOR,),
    Topic.TOLERANCE: (_LOSS,),
    Topic.NOTIFICATIONS: (_CHANNELS,),
    Topic.HEALTH: (_ROUTES,),
    Topic.DOWN: (_ROUTES,),
    Topic.ERRORS: (_ROUTES,),
}


def sources_of(question: Question) -> list[Source]:
    """Return the routes to read."""
    return list(dict.fromkeys(one for topic in question.topics for one in _BY_TOPIC.get(topic, ())))


def parameters_of(source: Source, question: Question) -> dict[str, object]:
    """Return the query for a route."""
    if source is _AUDIT:
        return {"limit": AUDIT_RECORDS_MAX}
    if source is _VOLUMES:
        return {"sizes": Topic.STORAGE in question.topics}
    return {"node": question.nodes[0]} if source is _LOSS and len(question.nodes) == 1 else {}
