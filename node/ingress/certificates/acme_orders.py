"""Order certificates from the public CA while this node leads, independently for each domain."""

import hashlib
import random
from typing import Final

import structlog
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from consensus.driver import ReplicaDriver
from consensus.state.commands import (
    ClaimOrder,
    Command,
    DropOrders,
    EncryptedEntry,
    IssuedCertificate,
    OrderNow,
    PutSecrets,
    SettleOrder,
)
from consensus.state.queries.ingress.managed_domains import awaits_records, challenge_zone
from consensus.state.records.acme_orders import IssuerRecord
from node.cluster.pki.cluster_ca import encode_key, show_time
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.renewal_policy import Lifetime, renew_at_ms, retry_s
from node.core.ingress.acme_challenge import ChallengeResponse, ChallengeType
from node.core.monitoring.event_identity import Record
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from node.ingress.acme.driver import OrderRejectedError, order_certificate, renewal_time
from node.ingress.acme.messages import Account, OrderCertificate, QueryRenewal
from node.ingress.certificates.challenge_broadcast import ChallengeBroadcast
from node.ingress.certificates.dns_hook import DnsHook
from node.ingress.certificates.key_pair_validation import read_pair
from node.ingress.certificates.renewal_policy import (
    advice_on,
    due_domains,
    next_to_poll,
    public_domains,
    retry_after_s,
    surplus_domains,
)
from orca.errors import OrcaError
from orca.model.events import EventKind, Severity
from orca.model.ids import RequestId, SecretId, StateRevision
from orca.model.secrets.references import ACME_PROJECT, certificate_secret, secret_id
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.proxy")
CONCURRENT_ORDERS_MAX: Final = 4
IDLE_S: Final = 60.0
"""Longest sleep, because the wall clock may jump forward."""
SETTLE_S: Final = 0.2
ROUND_S: Final = 12 * 3600.0
POLL_S_MIN: Final = 10.0
SETTLE_PAUSES_S: Final = (1.0, 3.0, 9.0, 27.0)
"""An issued certificate counts toward the CA's rate limits, so a brief loss of leader must not discard it."""


class CertificateOrders:
    """Runs ACME orders. `proving` and `hook` publish challenge responses; `decided` signals state changes."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        replica: ReplicaDriver,
        data_keys: DataKeys,
        proving: ChallengeBroadcast,
        hook: DnsHook,
        clock: Clock,
        ids: IdSource,
        *,
        tell: Record,
        decided: Wakeup,
    ) -> None:
        self._replica = replica
        self._data_keys = data_keys
        self._broadcast = proving
        self._hook = hook
        self._clock = clock
        self._ids = ids
        self._record = tell
        self._decided = decided
        self._busy: set[str] = set()
        self._failures = 0

    async def run(self) -> None:
        """Start orders after state changes and when they are due, until cancelled."""
        async with trio.open_nursery() as orders:
            orders.start_soon(self._poll_renewal_info)
            while True:
                heard = self._decided.count
                wait_s = IDLE_S
                if self._is_issuer:
                    try:
                        wait_s = await self._start_due_orders(orders)
                        self._failures = 0
                    except OrcaError as error:
                        self._failures += 1
                        wait_s = retry_s(self._failures, random.random())
                        _log.debug("failed to start certificate orders", reason=error.message)
                await trio.sleep(SETTLE_S)
                await self._decided.wait(heard, wait_s)

    async def _poll_renewal_info(self) -> None:
        """Poll the renewal information of each certificate twice a day, one at a time."""
        last = ""
        while True:
            count = len(public_domains(self._replica.state))
            await trio.sleep(max(ROUND_S / max(1, count), POLL_S_MIN) * (0.5 + random.random()))
            last = await self.check_renewal_info(last)

    async def check_renewal_info(self, last: str) -> str:
        """Check the domain after `last`, schedule its renewal if the CA requests it, and return that domain."""
        state = self._replica.state
        domain = next_to_poll(state, last, self._clock.wall())
        if domain is None or state.issuer is None or not self._is_issuer:
            return last
        try:
            account = await self._account(state.issuer)
            from_ms = await renewal_time(QueryRenewal(account=account, certificate=self._leaf(domain)))
            now_ms = self._clock.wall()
            order = self._replica.state.orders.get(domain)
            if from_ms is not None and from_ms <= now_ms and order is not None and order.next_at_ms > now_ms:
                command = OrderNow(
                    request_id=RequestId(self._ids.fresh()),
                    at_ms=now_ms,
                    actor=f"node:{self._data_keys.node}",
                    domain=domain,
                )
                await self._propose(command)
                _log.info("the CA requested early renewal", domain=domain)
        except OrcaError as error:
            _log.debug("failed to fetch renewal information", domain=domain, reason=error.message)
        return domain

    @property
    def _is_issuer(self) -> bool:
        state = self._replica.state
        return self._replica.is_leader and bool(state.orders or state.issuer) and not state.settings.is_drill

    async def _start_due_orders(self, orders: trio.Nursery) -> float:
        """Start the due orders and return the seconds until the next is due. Raises NotAvailableError."""
        state, now_ms = self._replica.state, self._clock.wall()
        if surplus := surplus_domains(state, now_ms):
            await self._propose(DropOrders(domains=surplus, at_ms=now_ms))
        issuer = state.issuer
        if issuer is None:
            return IDLE_S
        for domain in due_domains(state, now_ms, self._busy):
            if len(self._busy) >= CONCURRENT_ORDERS_MAX:
                break
            if awaits_records(state, domain):
                continue
            account = await self._account(issuer)
            self._busy.add(domain)
            orders.start_soon(self._order, domain, account)
        next_ms = min((one.next_at_ms for one in state.orders.values() if one.next_at_ms > now_ms), default=now_ms)
        return min(IDLE_S, max(1.0, (next_ms - now_ms) / 1000)) if next_ms > now_ms else IDLE_S

    async def _account(self, issuer: IssuerRecord) -> Account:
        """Return the cluster's account at the CA, generating its key on first use. Raises NotAvailableError."""
        digest = hashlib.sha256(f"{issuer.directory} {issuer.key_id}".encode()).hexdigest()
        secret = secret_id(ACME_PROJECT, f"account-{digest[:32]}")
        if secret not in self._replica.state.secrets:
            key = encode_key(ec.generate_private_key(ec.SECP256R1()))
            command = PutSecrets(
                request_id=RequestId(self._ids.fresh()),
                at_ms=self._clock.wall(),
                actor=f"node:{self._data_keys.node}",
                entries=(self._encrypted(secret, key, expected=0),),
            )
            await self._propose(command)
        bound = issuer.binding_secret
        return Account(
            directory=issuer.directory,
            key=self._decrypt(secret),
            roots=issuer.roots,
            contacts=issuer.contacts,
            key_id=issuer.key_id,
            binding="" if bound is None else self._decrypt(bound).decode("ascii", "replace").strip(),
        )

    async def _order(self, domain: str, account: Account) -> None:
        """Claim, run and record one order. A failure does not affect other orders."""
        try:
            await self._propose(ClaimOrder(domain=domain, node=self._data_keys.node, at_ms=self._clock.wall()))
            await self._settle(await self._run_order(domain, account))
        except OrcaError as error:
            # A new leader, no quorum or a claim by another node: the next pass re-evaluates.
            _log.info("certificate order postponed", domain=domain, reason=error.message)
        finally:
            self._busy.discard(domain)
            self._decided.notify()

    async def _run_order(self, domain: str, account: Account) -> SettleOrder:
        """Run the order, record an event, and return the command that stores its result."""
        kinds = self._kinds(domain)
        try:
            if not kinds:
                raise OrderRejectedError(
                    "a wildcard needs a DNS challenge: manage its zone with `orca address`, or set acme.dns_command "
                    "on every node"
                )
            async with self._hook.publisher(challenge_zone(self._replica.state, domain)) as show_in_dns:

                async def show(proof: ChallengeResponse) -> None:
                    await (show_in_dns if proof.kind is ChallengeType.DNS else self._broadcast.publish)(proof)

                order = OrderCertificate(
                    account=account, domain=domain, kinds=kinds, predecessor=self._predecessor(domain)
                )
                pem = await order_certificate(order, show)
            now_ms = self._clock.wall()
            pair = read_pair(pem, pem, (domain,), now_ms)
        except OrcaError as error:
            return self._failed(domain, error)
        life = Lifetime(not_before_ms=pair.begins_ms, not_after_ms=pair.ends_ms, authority="")
        until = show_time(pair.ends_ms)
        self._record_event(
            domain, EventKind.CERTIFICATE_ISSUED, f"{domain}: certificate issued by {pair.issuer}, valid until {until}"
        )
        return SettleOrder(
            domain=domain,
            node=self._data_keys.node,
            at_ms=now_ms,
            next_at_ms=renew_at_ms(life, random.random()),
            issued=IssuedCertificate(
                sealed=self._encrypted(certificate_secret(domain), pem), issuer=pair.issuer, until_ms=pair.ends_ms
            ),
        )

    def _predecessor(self, domain: str) -> bytes:
        """Return the unexpired certificate that an order replaces, in PEM; empty if there is none."""
        order = self._replica.state.orders.get(domain)
        if order is None or (order.until_ms or 0) <= self._clock.wall():
            return b""
        try:
            return self._leaf(domain)
        except OrcaError, KeyError, ValueError:
            return b""  # an unreadable certificate must not block its own replacement

    def _leaf(self, domain: str) -> bytes:
        chain = x509.load_pem_x509_certificates(self._decrypt(certificate_secret(domain)))
        return chain[0].public_bytes(Encoding.PEM)

    def _kinds(self, domain: str) -> tuple[ChallengeType, ...]:
        """Return the challenge types to try, rotating the preferred one after each failure."""
        has_dns = self._hook.is_configured or challenge_zone(self._replica.state, domain) is not None
        by_dns = (ChallengeType.DNS,) if has_dns else ()
        if domain.startswith("*."):
            return by_dns
        ways = (*by_dns, ChallengeType.HTTP, ChallengeType.TLS)
        order = self._replica.state.orders.get(domain)
        first = 0 if order is None else order.failures % len(ways)
        return ways[first:] + ways[:first]

    def _failed(self, domain: str, error: OrcaError) -> SettleOrder:
        order, now_ms = self._replica.state.orders.get(domain), self._clock.wall()
        failures = 1 if order is None else order.failures + 1
        kind, asked_s = (error.kind, error.retry_s) if isinstance(error, OrderRejectedError) else ("", 0.0)
        next_at_ms = WallMs(now_ms + int(1000 * retry_after_s(failures, random.random(), asked_s)))
        reason = "; ".join(part for part in (error.message[:600], advice_on(kind)) if part)
        left_ms = 0 if order is None or order.until_ms is None else order.until_ms - now_ms
        meanwhile = "serving the previous certificate" if left_ms > 0 else "serving a certificate from the ingress CA"
        text = f"{domain}: the public CA did not issue a certificate: {reason}; {meanwhile}; retrying at"
        self._record_event(domain, EventKind.CERTIFICATE_REFUSED, f"{text} {show_time(next_at_ms)}", Severity.ERROR)
        return SettleOrder(
            domain=domain, node=self._data_keys.node, at_ms=now_ms, next_at_ms=next_at_ms, failure=reason[:1000]
        )

    def _record_event(self, domain: str, kind: EventKind, message: str, severity: Severity = Severity.INFO) -> None:
        state = self._replica.state
        service = None if domain == state.settings.dashboard_domain else public_domains(state).get(domain)
        self._record(kind, message, severity, service, subject=domain)

    async def _settle(self, command: SettleOrder) -> None:
        """Commit the result through the current leader. Raises OrcaError after all retries fail."""
        for pause_s in (*SETTLE_PAUSES_S, None):
            try:
                await self._propose(command)
            except OrcaError:
                if pause_s is None:
                    raise
                await trio.sleep(pause_s)
            else:
                return

    # ------------------------------------------------------------------------- secrets

    def _encrypted(self, secret: SecretId, value: bytes, *, expected: int | None = None) -> EncryptedEntry:
        key_version, ciphertext = self._data_keys.seal(secret, value)
        version = None if expected is None else StateRevision(expected)
        return EncryptedEntry(secret=secret, key_version=key_version, ciphertext=ciphertext, expected=version)

    def _decrypt(self, secret: SecretId) -> bytes:
        record = self._replica.state.secrets[secret]
        return self._data_keys.open(secret, record.key_version, record.ciphertext)

    async def _propose(self, command: Command) -> None:
        raise_if_rejected(await self._replica.propose(command))
