"""Handle ACME orders. A node claims an order first, so that no two nodes place the same one.

CAs rate-limit orders. A claim that is not settled within `CLAIM_MS` expires, because its node died or timed out.
"""

from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands.acme_orders import ClaimOrder, DropOrders, OrderCommand, OrderNow, PutIssuer, SettleOrder
from consensus.state.commands.credentials import PutSecrets
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    check_time,
    is_claim_held,
    touch,
)
from consensus.state.handlers.secrets import apply_secret
from consensus.state.records.acme_orders import IssuerRecord, OrderClaim, OrderRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import RequestId, StateRevision
from orca.model.secrets.references import certificate_secret
from orca.model.units import WallMs

ORDERS_MAX: Final = 5_000
CONTACTS_MAX: Final = 10
URL_MAX: Final = 2_000
ROOTS_MAX: Final = 64 * 1024
CLAIM_MS: Final = 240_000
"""An order's timeout plus one minute for clock skew."""


def apply_order(state: ClusterState, at: StateRevision, command: OrderCommand) -> HandlerResult:
    """Apply an ACME order command."""
    match command:
        case PutIssuer():
            _put_issuer(state, command)
        case OrderNow():
            order = state.orders.get(command.domain)
            if order is None:
                raise CommandRejected("not_found", f"no certificate is ordered for {command.domain[:200]!r}")
            state.orders[order.domain] = msgspec.structs.replace(order, next_at_ms=command.at_ms)
        case ClaimOrder():
            _claim(state, command)
        case SettleOrder():
            _settle(state, at, command)
        case DropOrders():
            for domain in command.domains:
                state.orders.pop(domain, None)
                state.secrets.pop(certificate_secret(domain), None)
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def is_claimed(order: OrderRecord | None, now_ms: int, schema: int = SchemaChange.FUTURE_TIMES) -> bool:
    """Return whether the order has an unexpired claim at `now_ms`."""
    claim = None if order is None else order.claim
    return claim is not None and is_claim_held(claim.at_ms, CLAIM_MS, now_ms, schema)


def _put_issuer(state: ClusterState, command: PutIssuer) -> None:
    if not command.directory:
        state.issuer = None
        return
    check_text("the CA's directory", command.directory, length_max=URL_MAX)
    check_text("the CA's roots", command.roots, length_max=ROOTS_MAX, may_be_empty=True)
    check_text("the key ID", command.key_id, length_max=TEXT_MAX, may_be_empty=True)
    if len(command.contacts) > CONTACTS_MAX:
        raise CommandRejected(
            "invalid_request", f"too many contacts: {len(command.contacts)}; at most {CONTACTS_MAX} are allowed"
        )
    for contact in command.contacts:
        check_text("a contact", contact)
    if command.binding_secret is not None and command.binding_secret not in state.secrets:
        raise CommandRejected(
            "not_found", f"there is no secret {command.binding_secret[:80]!r} for external account binding"
        )
    known = state.issuer
    state.issuer = IssuerRecord(
        directory=command.directory,
        contacts=command.contacts,
        roots=command.roots,
        key_id=command.key_id,
        binding_secret=command.binding_secret,
        agreed_at_ms=command.at_ms,
        agreed_by=command.actor,
    )
    if known is None or known.directory != command.directory:
        # Reorder every certificate from the new CA; existing ones are served until then.
        for domain, order in state.orders.items():
            state.orders[domain] = msgspec.structs.replace(order, next_at_ms=command.at_ms)


def _claim(state: ClusterState, command: ClaimOrder) -> None:
    check_text("the domain", command.domain)
    if command.node not in state.nodes:
        raise CommandRejected("forbidden", f"cannot order a certificate: {command.node} is not a node of this cluster")
    if state.issuer is None:
        raise CommandRejected("conflict", "this cluster has no public CA configured")
    known = state.orders.get(command.domain)
    if known is None:
        check_capacity("certificates", len(state.orders), ORDERS_MAX, "use a wildcard to cover several domains")
        known = OrderRecord(domain=command.domain, next_at_ms=command.at_ms)
    elif known.claim and known.claim.node != command.node and is_claimed(known, command.at_ms, state.schema):
        raise CommandRejected(
            "conflict", f"{known.claim.node} is already ordering the certificate for {command.domain}"
        )
    claim = OrderClaim(node=command.node, at_ms=command.at_ms)
    state.orders[command.domain] = msgspec.structs.replace(known, claim=claim)


def _settle(state: ClusterState, at: StateRevision, command: SettleOrder) -> None:
    check_time("next_at_ms", command.next_at_ms)
    check_text("the failure", command.failure, length_max=TEXT_MAX, may_be_empty=True)
    known = state.orders.get(command.domain)
    if known is None or known.claim is None or known.claim.node != command.node:
        raise CommandRejected("conflict", f"{command.node} has no claim on the order for {command.domain[:200]!r}")
    issued = command.issued
    if issued is None:
        state.orders[known.domain] = msgspec.structs.replace(
            known,
            next_at_ms=command.next_at_ms,
            claim=None,
            failures=known.failures + 1,
            failure=command.failure,
            failed_at_ms=command.at_ms,
        )
        return
    check_text("the issuer", issued.issuer, length_max=TEXT_MAX, may_be_empty=True)
    check_time("until_ms", issued.until_ms)
    if issued.sealed.secret != certificate_secret(command.domain):
        raise CommandRejected("invalid_request", f"{issued.sealed.secret} is not the certificate secret of this domain")
    put = PutSecrets(
        request_id=RequestId(""), at_ms=command.at_ms, actor=f"node:{command.node}", entries=(issued.sealed,)
    )
    apply_secret(state, at, put)
    state.orders[known.domain] = OrderRecord(
        domain=known.domain, next_at_ms=command.next_at_ms, issuer=issued.issuer, until_ms=WallMs(issued.until_ms)
    )
