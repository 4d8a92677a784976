"""Decide whether a webhook may still deploy. It has the rights of its creator, for as long as that has them."""

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.sso_users import token_of
from consensus.state.records.access import WebhookRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.units import WallMs


def has_lost_access(state: ClusterState, hook: WebhookRecord, now_ms: WallMs) -> bool:
    """Return whether the token or user behind `hook` was revoked, or the token has expired."""
    if hook.is_disabled:
        return True
    # An earlier release could not enable such a webhook again.
    if state.schema < SchemaChange.WEBHOOK_EXPIRY or not hook.created_by.startswith("token:"):
        return False
    token = token_of(state, hook.created_by)
    return token is None or token.is_expired(now_ms)
