"""Load user-provided certificates from secrets, validate them, and report problems."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import msgspec
import structlog

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.services.served_specs import served_spec
from node.cluster.pki.cluster_ca import DAY_MS, show_time
from node.core.monitoring.event_identity import Record
from node.ingress.certificates.key_pair_validation import Pair, domains_of, read_pair, secrets_in_use
from node.proxy.routing.sni_table import Chain
from orca.errors import InvalidRequestError, OrcaError
from orca.model.events import EventKind, Severity
from orca.model.ids import SecretId, ServiceId, display_name
from orca.model.units import WallMs

_log = structlog.get_logger("orca.proxy")
WARNED_MS: Final = (14 * DAY_MS, 3 * DAY_MS)
"""Times before expiry at which a warning is recorded."""
FALLBACK_NOTE: Final = "serving a certificate from the ingress CA"

ReadSecrets = Callable[[ServiceId, tuple[SecretId, ...]], Awaitable[tuple[bytes, ...]]]
"""Returns the values of a service's ingress secrets. Raises NotAvailableError."""


class _UserCertificate(msgspec.Struct, kw_only=True):
    """A service's certificate. `made_of`: its secret versions and domains. `pair` is None if it is unusable."""

    made_of: tuple[object, ...]
    pair: Pair | None
    warnings: int = 0


class UserCertificates:
    """The user-provided certificates of all services. `tell` records unusable and expiring ones."""

    def __init__(self, read: ReadSecrets, wall: Callable[[], WallMs], tell: Record) -> None:
        self._read = read
        self._wall = wall
        self._record = tell
        self._held: dict[ServiceId, _UserCertificate] = {}
        self.is_waiting = False
        """Whether a secret was unavailable, so that `refresh` should be retried soon."""

    def chains(self) -> Iterator[Chain]:
        """Return the chains that can be served now, sorted by service."""
        return (held.pair.chain for _, held in sorted(self._held.items()) if held.pair is not None)

    def domains(self) -> frozenset[str]:
        """Return the domains that the chains cover."""
        return frozenset(name for chain in self.chains() for name in chain.names)

    async def refresh(self, state: ClusterState) -> bool:
        """Load new certificates and return whether the served chains changed."""
        before = list(self.chains())
        bringing = {record.id: record for record in state.service_table.where(_brings_certificate)}
        for gone in self._held.keys() - bringing.keys():
            del self._held[gone]
        self.is_waiting = False
        for name, record in bringing.items():
            await self._load(state, name, record)
            self._check_expiry(name)
        return list(self.chains()) != before

    async def _load(self, state: ClusterState, name: ServiceId, record: ServiceRecord) -> None:
        spec = served_spec(record)
        secrets = secrets_in_use(state, spec)
        if secrets is None:
            return  # the state rejects deleting secrets that are in use
        domains = domains_of(spec)
        made_of = (*((one, state.secrets[one].version) for one in secrets), domains)
        held = self._held.get(name)
        if held is not None and held.made_of == made_of:
            return
        try:
            certificate, key = await self._read(name, secrets)
        except OrcaError as error:
            self.is_waiting = True
            _log.debug("certificate secrets are unavailable", service=name, reason=error.message)
            return
        try:
            pair = read_pair(certificate, key, domains, self._wall())
        except InvalidRequestError as error:
            kept = None if held is None else held.pair
            if kept is not None and kept.chain.names != domains:
                kept = None
            otherwise = FALLBACK_NOTE if kept is None else "serving the previous certificate"
            message = f"{display_name(name)}: its certificate is unusable: {error.message}; {otherwise}"
            self._record(EventKind.CERTIFICATE_REFUSED, message, Severity.ERROR, subject=display_name(name))
            self._held[name] = _UserCertificate(
                made_of=made_of, pair=kept, warnings=0 if held is None else held.warnings
            )
        else:
            self._held[name] = _UserCertificate(made_of=made_of, pair=pair)

    def _check_expiry(self, name: ServiceId) -> None:
        """Warn twice before a certificate expires, and stop serving it afterwards."""
        held = self._held.get(name)
        if held is None or held.pair is None:
            return
        left_ms = held.pair.ends_ms - self._wall()
        until = show_time(held.pair.ends_ms)
        if left_ms <= 0:
            held.pair = None
            message = f"{display_name(name)}: its certificate expired at {until}; {FALLBACK_NOTE}"
            self._record(EventKind.CERTIFICATE_REFUSED, message, Severity.ERROR, subject=display_name(name))
            return
        due = sum(left_ms <= limit for limit in WARNED_MS)
        if due > held.warnings:
            held.warnings = due
            message = f"{display_name(name)}: its certificate expires at {until}"
            self._record(
                EventKind.CERTIFICATE_EXPIRES,
                f"{message}; provide a new one",
                Severity.WARNING,
                subject=display_name(name),
            )


def _brings_certificate(record: ServiceRecord) -> bool:
    return served_spec(record).ingress.tls is not None
