"""Load the public CA's certificates for this node, decrypting locally or fetching them from a member."""

from collections.abc import Awaitable, Callable, Iterator

import msgspec
import structlog

from consensus.state.cluster import ClusterState
from node.ingress.certificates.key_pair_validation import Pair, read_pair
from node.ingress.certificates.renewal_policy import public_domains
from node.proxy.routing.sni_table import Chain
from orca.errors import InvalidRequestError, OrcaError
from orca.model.ids import SecretId, StateRevision
from orca.model.secrets.references import certificate_secret
from orca.model.units import WallMs

_log = structlog.get_logger("orca.proxy")
ReadOwn = Callable[[SecretId], Awaitable[bytes]]
"""Returns the value of an internal secret. Raises NotAvailableError."""


class _Held(msgspec.Struct, frozen=True):
    """One version of a certificate secret. `pair` is None if it is unusable."""

    version: StateRevision
    pair: Pair | None


class PublicCertificates:
    """The ACME certificates of the domains that request one."""

    def __init__(self, read: ReadOwn, wall: Callable[[], WallMs]) -> None:
        self._read = read
        self._wall = wall
        self._held: dict[str, _Held] = {}
        self.is_waiting = False
        """Whether a secret was unavailable, so that `refresh` should be retried soon."""

    def chains(self) -> Iterator[Chain]:
        """Return the chains that have not expired."""
        now_ms = self._wall()
        return (one.pair.chain for one in self._held.values() if one.pair is not None and one.pair.ends_ms > now_ms)

    def domains(self) -> frozenset[str]:
        """Return the domains that the chains cover."""
        return frozenset(name for chain in self.chains() for name in chain.names)

    async def refresh(self, state: ClusterState) -> bool:
        """Load new certificates and return whether the served chains changed."""
        before = list(self.chains())
        wanted = {
            domain: secret
            for domain in public_domains(state)
            if (secret := state.secrets.get(certificate_secret(domain))) is not None
        }
        for gone in self._held.keys() - wanted.keys():
            del self._held[gone]
        self.is_waiting = False
        for domain, secret in wanted.items():
            held = self._held.get(domain)
            if held is None or held.version != secret.version:
                await self._load(domain, secret.id, secret.version)
        return list(self.chains()) != before

    async def _load(self, domain: str, secret: SecretId, version: StateRevision) -> None:
        try:
            pem = await self._read(secret)
        except OrcaError as error:
            self.is_waiting = True
            _log.debug("public certificate secret is unavailable", domain=domain, reason=error.message)
            return
        try:
            pair = read_pair(pem, pem, (domain,), self._wall())
        except InvalidRequestError as error:
            _log.warning("public certificate is unusable", domain=domain, reason=error.message)
            pair = None
        self._held[domain] = _Held(version, pair)
