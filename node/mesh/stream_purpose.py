"""The purposes of mesh streams and their priorities. No I/O."""

import enum
from typing import Final

from node.mesh.session.framing import Priority


class Purpose(enum.Enum):
    """The service that a stream is opened for; it selects the peer's handler."""

    RAFT = "raft"
    INTENT = "intent"
    CONTENT = "content"
    PINNED_IMAGE = "pinned_image"
    STANDING = "standing"
    API = "api"
    TUNNEL = "tunnel"
    TRUST = "trust"
    SECRETS = "secrets"
    LOG_SECRETS = "log_secrets"
    DOCTOR = "doctor"
    FACTS = "facts"
    FAREWELL = "farewell"
    LEASES = "leases"
    CERTIFICATES = "certificates"
    PROOFS = "proofs"
    STORAGE = "storage"
    VOLUME = "volume"
    BACKUP = "backup"
    VOLUME_LIST = "volume_list"
    STALE_ROUTES = "stale_routes"
    FLOATING_IP = "floating_ip"
    INGRESS_PROBE = "ingress_probe"
    DIAL_BACK = "dial_back"
    SNAPSHOT = "snapshot"
    CONFIRMATION = "confirmation"
    HISTORY = "history"
    INSPECTION = "inspection"
    TRAFFIC = "traffic"
    SESSIONS = "sessions"
    FIREWALL = "firewall"
    GATE = "gate"
    LINK_CHECK = "link_check"
    SEED = "seed"
    SENT_FILES = "sent_files"
    WAITS = "waits"
    OWN_FILES = "own_files"

    @property
    def priority(self) -> Priority:
        """The scheduling priority of streams with this purpose."""
        return _PRIORITIES.get(self, Priority.INTERACTIVE)


_PRIORITIES: Final = {
    Purpose.RAFT: Priority.URGENT,
    Purpose.LEASES: Priority.URGENT,
    Purpose.FLOATING_IP: Priority.URGENT,
    Purpose.CONTENT: Priority.BULK,
    Purpose.BACKUP: Priority.BULK,
    Purpose.VOLUME: Priority.BULK,
    Purpose.SNAPSHOT: Priority.BULK,
    Purpose.PINNED_IMAGE: Priority.BULK,
}
