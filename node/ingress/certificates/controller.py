"""Obtain, renew and install the certificates of this node's ingress."""

import math
import random
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

import structlog
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import encode_key, lifetime_of, load_certificate, load_key
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.ingress_ca import make_ingress_authority, make_leaf_request
from node.cluster.pki.renewal_policy import CLOCK_CHECK_S, Lifetime, renew_at_ms, retry_s
from node.cluster.pki.tls_credentials import pem_of
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from node.ingress.certificates.ingress_ca_domains import Leaf, own_names, served_domains
from node.ingress.certificates.signer import LEAVES_MAX, LeafSigner, Names
from node.proxy.routing.sni_table import CertificateTable, Chain, build_certificate_table
from orca.errors import OrcaError
from orca.model.ids import RequestId
from orca.model.units import Instant, WallMs
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.proxy")
SETTLE_S: Final = 0.1
"""Delay that batches bursts of changes."""
POLL_S: Final = 1.0
STARTUP_S: Final = 5.0
"""How long a starting node holds its clients back for certificates. A worker gets them from another node."""


class Source(Protocol):
    """A source of certificates that the ingress CA did not sign."""

    is_waiting: bool

    def chains(self) -> Iterator[Chain]:
        """Return the chains that can be served now."""
        ...

    def domains(self) -> frozenset[str]:
        """Return the domains that the chains cover."""
        ...

    async def refresh(self, state: ClusterState) -> bool:
        """Load new certificates and return whether the served chains changed."""
        ...


class CertificateController:
    """One node's certificate controller. Earlier `sources` take precedence; `show` installs a new table.

    `decided` is signalled when the state, the Raft group or the set of live nodes changes.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        replica: ReplicaDriver,
        data_keys: DataKeys,
        signer: LeafSigner,
        sources: Sequence[Source],
        clock: Clock,
        ids: IdSource,
        *,
        show: Callable[[CertificateTable], None],
        decided: Wakeup,
    ) -> None:
        self._replica = replica
        self._data_keys = data_keys
        self._signer = signer
        self._sources = tuple(sources)
        self._clock = clock
        self._ids = ids
        self._show = show
        self._decided = decided
        key = encode_key(ec.generate_private_key(ec.SECP256R1()))
        self._csr = make_leaf_request(key)
        self._key_pem = load_key(key).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        self._held: dict[Names, Leaf] = {}
        self._failures = 0
        self._not_before = self._next_at = Instant(-math.inf)
        self._seen: object = None
        self._loaded_revision = -1

    async def run(self) -> None:
        """Reconcile now, after each change and when a renewal is due, until cancelled."""
        while True:
            heard = self._decided.count
            longest_s = await self.reconcile()
            # A pass looks at every domain, so larger batches keep its cost level.
            settle_s = min(POLL_S, SETTLE_S * max(1, len(self._held) / 100))
            await trio.sleep(settle_s)
            await self._decided.wait(heard, longest_s - settle_s)

    async def wait_loaded(self) -> None:
        """Wait, for at most `STARTUP_S`, until `run` has installed a certificate for each domain of the state."""
        state = self._replica.state
        if state.ingress_authority is None or not any(served_domains(state)):
            return
        revision = state.revision
        with trio.move_on_after(STARTUP_S):
            while self._loaded_revision < revision:  # noqa: ASYNC110 - once, and briefly
                await trio.sleep(SETTLE_S / 5)

    async def reconcile(self) -> float:
        """Reconcile if anything changed or is due. Return the seconds until the next pass."""
        seen = (self._replica.state.revision, self._replica.is_leader)
        if seen != self._seen or self._clock.now() >= self._next_at:
            rest_s = await self._reconcile()
            self._seen, self._next_at = seen, Instant(self._clock.now() + rest_s)
        return self._next_at - self._clock.now()

    async def _reconcile(self) -> float:
        revision = self._replica.state.revision
        if any([await one.refresh(self._replica.state) for one in self._sources]):
            self._install()
        if self._clock.now() < self._not_before:
            return self._not_before - self._clock.now()
        try:
            await self._ensure_ca()
            is_complete = await self._certify()
        except OrcaError as error:
            self._failures += 1
            wait_s = retry_s(self._failures, random.random())
            self._not_before = Instant(self._clock.now() + wait_s)
            level = _log.warning if self._failures in {3, 10} else _log.debug
            level("failed to update ingress certificates", reason=error.message)
            return wait_s
        self._failures = 0
        if any(one.is_waiting for one in self._sources) or not is_complete:
            return POLL_S
        self._loaded_revision = revision
        next_ms = min((leaf.renew_at_ms for leaf in self._held.values()), default=math.inf)
        return min(max(POLL_S, (next_ms - self._clock.wall()) / 1000), CLOCK_CHECK_S)

    async def _ensure_ca(self) -> None:
        """Create the ingress CA if this node leads and there is none."""
        state = self._replica.state
        is_for_us = self._replica.is_leader and self._data_keys.can_open(self._data_keys.newest)
        if state.ingress_authority is not None or not state.authorities or not is_for_us:
            return
        key = encode_key(ec.generate_private_key(ec.SECP256R1()))
        at_ms = self._clock.wall()
        authority = make_ingress_authority(
            self._data_keys.cluster, key, serial=x509.random_serial_number(), at_ms=at_ms
        )
        command = self._data_keys.put_ingress_authority(
            authority, at_ms=at_ms, actor=f"node:{self._data_keys.node}", request_id=RequestId(self._ids.fresh())
        )
        raise_if_rejected(await self._replica.propose(command))
        _log.info("ingress CA created", fingerprint=authority.fingerprint)

    async def _certify(self) -> bool:
        """Get the due leaves signed in batches and install them. Return whether all wanted leaves are held.

        Raises NotAvailableError.
        """
        state = self._replica.state
        wanted = self._wanted()
        gone = self._held.keys() - wanted.keys()
        for names in gone:
            del self._held[names]
        if gone:
            self._install()
        if state.ingress_authority is None:
            return True
        authority, now_ms = state.ingress_authority.fingerprint, self._clock.wall()
        due = [names for names in wanted if _is_due(self._held.get(names), authority, now_ms)]
        for start in range(0, len(due), LEAVES_MAX):
            piece = due[start : start + LEAVES_MAX]
            certificates = await self._signer.certify(self._csr, piece)
            made = await trio.to_thread.run_sync(_make_leaves, self._key_pem, piece, certificates, authority)
            self._held |= made
            self._install()
        return len(self._held) == len(wanted)

    def _own(self) -> Names:
        return own_names(self._replica.state.nodes.get(self._data_keys.node))

    def _wanted(self) -> dict[Names, None]:
        """Return the leaves needed: one for this node, and one per domain without another certificate."""
        brought = frozenset[str]().union(*(one.domains() for one in self._sources))
        domains = served_domains(self._replica.state)
        return dict.fromkeys([self._own(), *((domain,) for domain in domains if domain not in brought)])

    def _install(self) -> None:
        own = self._own()
        anonymous = self._held.get(own)
        domains = (leaf.chain for names, leaf in self._held.items() if names != own)
        others = (chain for one in self._sources for chain in one.chains())
        chains = (*others, *domains, *(() if anonymous is None else (anonymous.chain,)))
        self._show(build_certificate_table(chains, None if anonymous is None else anonymous.chain))


def _is_due(held: Leaf | None, authority: str, now_ms: WallMs) -> bool:
    return held is None or held.life.authority != authority or not held.life.not_before_ms <= now_ms < held.renew_at_ms


def _make_leaves(
    key_pem: bytes, leaves: Sequence[Names], certificates: Sequence[bytes], authority: str
) -> dict[Names, Leaf]:
    """Build leaves from signed certificates, skipping empty ones. Takes about 0.2 ms each."""
    made = {}
    for names, certificate in zip(leaves, certificates, strict=True):
        if certificate:
            begins, ends = lifetime_of(load_certificate(certificate))
            life = Lifetime(not_before_ms=begins, not_after_ms=ends, authority=authority)
            chain = Chain(names=names, pem=key_pem + pem_of(certificate).encode(), is_from_ingress_ca=True)
            made[names] = Leaf(chain=chain, life=life, renew_at_ms=renew_at_ms(life, random.random()))
    return made
