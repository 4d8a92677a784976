"""Background PKI maintenance: certificate renewal, data key wrapping, CA rotation and gossip keys.

`rotation_policy` and `renewal_policy` decide what is due. This module acts on it, rate-limited, when the state or the
Raft group changes and when a deadline passes.
"""

import math
import random
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

import msgspec
import structlog
import trio
from msgspec import UNSET

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import ChangeSettings, Command, DropAuthority, SetSigningAuthority, WrapDataKey
from consensus.state.records.nodes import CertificateRecord
from node.cluster.membership import Membership
from node.cluster.pki.api_names import permitted_names
from node.cluster.pki.certificate_issuer import Issuer
from node.cluster.pki.cluster_ca import load_certificate, make_request, names_in
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.gossip_key_distribution import GossipKeyController
from node.cluster.pki.late_renewal import renew_expired
from node.cluster.pki.local_key_store import KeyStore
from node.cluster.pki.peer_rpc import PkiRpc
from node.cluster.pki.renewal_policy import CLOCK_CHECK_S, due_at_ms, retry_s
from node.cluster.pki.rotation_policy import ca_rotation_of, is_wrapper, signing_authority, wrappings_due
from node.cluster.pki.tls_credentials import NodeCredentials
from node.core.clock.node_clock import is_in_doubt
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import Mesh
from orca.errors import ConflictError, OrcaError
from orca.model.ids import NodeId, RequestId
from orca.model.units import Instant, WallMs, is_in_future
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.trust")
POLL_S: Final = 1.0
SETTLE_S: Final = 0.1
FRESHNESS_CHECK_S: Final = 4.0
CURRENT_S: Final = 15.0
FOLLOW_AFTER_S: Final = 2.0
"""Delay between trusting a new CA and signing with it."""


class PkiController:
    """One node's PKI controller. `others` returns the other live nodes.

    `fed_age_s` is the time since the state feed last confirmed that this node is up to date; infinite without a feed.
    `decided` is signalled when the state, the Raft group or the set of live nodes changes. `api_names` are the names
    that the certificate should carry.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        *,
        kept: KeyStore,
        credentials: NodeCredentials,
        data_keys: DataKeys,
        issuer: Issuer,
        service: PkiRpc,
        replica: ReplicaDriver,
        mesh: Mesh,
        membership: Membership,
        clock: Clock,
        ids: IdSource,
        others: Callable[[], Iterable[NodeId]],
        fed_age_s: Callable[[], float],
        decided: Wakeup,
        api_names: tuple[str, ...] = (),
    ) -> None:
        self._api_names = api_names
        self._requested_names: tuple[str, ...] | None = None
        self._store = kept
        self._credentials = credentials
        self._data_keys = data_keys
        self._issuer = issuer
        self._service = service
        self._replica = replica
        self._mesh = mesh
        self._membership = membership
        self._clock = clock
        self._ids = ids
        self._others = others
        self._fed_age_s = fed_age_s
        self._node = credentials.keys.node
        self._jitter = random.random()
        self._decided = decided
        self._trusted: object = None
        self._current_at = Instant(-math.inf)
        self.gossip = GossipKeyController(
            membership.ring,
            credentials,
            service,
            replica,
            change_own=self._change_own,
            change_settings=self._change_gossip_key,
            wake=decided.notify,
        )
        """The gossip key controller."""
        self._retry: dict[str, tuple[int, float]] = {}

    async def run(self) -> None:
        """Run all maintenance loops until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._track_freshness)
            nursery.start_soon(self._recheck_peers)
            nursery.start_soon(self._run_loop, self._check_certificate, POLL_S)
            nursery.start_soon(self._run_loop, self._maintain_cluster_keys, POLL_S / 2)
            nursery.start_soon(self._run_loop, self._check_gossip_keys, POLL_S / 4)

    async def _run_loop(self, look: Callable[[], Awaitable[float]], pause_s: float) -> None:
        """Call `look` now, after each change, and after the delay that its last call returned."""
        while True:
            heard = self._decided.count
            longest_s = await look()
            await trio.sleep(pause_s)  # batch bursts of changes
            await self._decided.wait(heard, longest_s - pause_s)

    # -------------------------------------------------------------------- peer verification

    def is_current(self) -> bool:
        """Return whether this node was recently up to date, so that its certificate list is authoritative."""
        return self._replica.is_leader or self._clock.now() - self._current_at <= CURRENT_S

    async def _track_freshness(self) -> None:
        while True:
            asked_at = self._clock.now()
            if await self._is_up_to_date():
                self._current_at = asked_at
            await trio.sleep(FRESHNESS_CHECK_S)

    async def _is_up_to_date(self) -> bool:
        if self._replica.is_leader:
            return True
        try:
            await self._replica.read_barrier(deadline_s=FRESHNESS_CHECK_S)
        except OrcaError:
            return self._fed_age_s() < POLL_S * 2
        return True

    async def _recheck_peers(self) -> None:
        """Close connections as soon as the state invalidates their certificates."""
        while True:
            heard = self._decided.count
            state = self._replica.state
            believed = (
                {node: one.certificates for node, one in state.nodes.items()},
                tuple(state.authorities),
                len(state.revoked),
            )
            if believed != self._trusted:
                self._trusted = believed
                self._mesh.recheck()
                self._membership.nodes_changed()
            await trio.sleep(SETTLE_S)  # batch bursts of changes
            await self._decided.wait(heard)

    # ---------------------------------------------------------------------- own certificate

    async def _check_certificate(self) -> float:
        if self._certificate_due_s() <= 0 or self._has_outdated_names():
            await self._try("certificate", self._renew)
        return POLL_S if self._has_outdated_names() else min(max(POLL_S, self._certificate_due_s()), CLOCK_CHECK_S)

    def _permitted_names(self) -> tuple[str, ...]:
        state = self._replica.state
        record = state.nodes.get(self._node)
        return permitted_names(self._api_names, state, self._node, "" if record is None else record.addresses.mesh)

    def _has_outdated_names(self) -> bool:
        """Return whether to renew for other names, which happens once per change."""
        state = self._replica.state
        if not self._api_names or self._node not in state.nodes:
            return False
        present = names_in(load_certificate(self._credentials.own.certificate).extensions)
        return self._permitted_names() not in {present, self._requested_names}

    def _certificate_due_s(self) -> float:
        """Return the seconds until the certificate is due for renewal."""
        signing = signing_authority(self._replica.state)
        fingerprint = "" if signing is None else signing.fingerprint
        signs_from_ms = 0.0 if signing is None else signing.created_at_ms + FOLLOW_AFTER_S * 1000
        life = self._credentials.lifetime()
        now_ms = self._clock.wall()

        if is_in_future(signs_from_ms, now_ms):
            signs_from_ms = 0.0
        elif now_ms < life.not_before_ms and not is_in_doubt(self._clock):
            return 0.0  # a clock that was ahead has dated it, and clients of the API reject it
        return (due_at_ms(life, self._jitter, fingerprint, signs_from_ms) - now_ms) / 1000

    async def _renew(self) -> None:
        keys = self._credentials.keys
        names = self._permitted_names()
        request = make_request(self._credentials.cluster, keys.node, keys.tls_key, names)
        listed: CertificateRecord | None = None
        has_expired = self._credentials.lifetime().not_after_ms <= self._clock.wall()
        if self._data_keys.can_sign:
            certificate, listed = self._issuer.sign(keys.node, request)
            if not has_expired:
                await self._issuer.record(keys.node, listed)
                listed = None
        elif has_expired:
            certificate = await renew_expired(self._credentials, self._replica.state, request)
        else:
            certificate = await self._service.renew(request)
        await self._install_certificate(certificate)
        self._requested_names = names
        if listed is not None:
            # The old certificate had expired, so no peer was reachable to record the new one first.
            await self._issuer.record(keys.node, listed)
        if self._certificate_due_s() <= 0:  # back off, or this would write to the Raft log every second
            raise ConflictError("the new certificate is already due for renewal; compare `date -u` on all hosts")
        _log.info("node certificate renewed", good_until_ms=self._credentials.lifetime().not_after_ms)

    async def _install_certificate(self, certificate: bytes) -> None:
        await self._change_own(
            certificate=certificate,
            authorities=self._credentials.anchors(),
            cross=self._credentials.cross_certificates(),
        )
        self._jitter = random.random()

    async def _change_own(self, **fields: Any) -> None:
        """Update the stored credentials. Memory is updated first, because several tasks change different fields."""
        own = self._credentials.own = msgspec.structs.replace(self._credentials.own, **fields)
        await self._store.save_own(own)

    # ---------------------------------------------------------------------- cluster-wide work

    async def _maintain_cluster_keys(self) -> float:
        await self._try("data keys", self._wrap)
        if self._replica.is_leader:
            await self._try("authority", self._advance_ca_rotation)
            await self._try("gossip key", self.gossip.rotate_for_removed)
        return POLL_S / 2 if self._has_pending_work() else CLOCK_CHECK_S

    def _has_pending_work(self) -> bool:
        """Return whether work is pending, even if another live node is responsible for it."""
        state = self._replica.state
        if wrappings_due(state):
            return True
        due = ca_rotation_of(state)
        return self._replica.is_leader and (bool(due.follow or due.drop) or self.gossip.is_known_to_removed)

    async def _wrap(self) -> None:
        state, alive = self._replica.state, frozenset(self._others())
        for due in wrappings_due(state):
            if is_wrapper(state, due.version, self._node, self._replica.leader, alive):
                command = WrapDataKey(
                    **self._stamp(), version=due.version, wrapped=self._data_keys.wrap_all(due), unwrap=due.unwrap
                )
                await self._propose(command)

    async def _advance_ca_rotation(self) -> None:
        state = self._replica.state
        due = ca_rotation_of(state)
        if due.follow and self._is_known_for(state, due.follow):
            await self._propose(SetSigningAuthority(**self._stamp(), authority=due.follow))
        for authority in due.drop:
            await self._propose(DropAuthority(**self._stamp(), authority=authority))
            _log.info("dropped old CA", fingerprint=authority)

    def _is_known_for(self, state: ClusterState, authority: str) -> bool:
        return abs(self._clock.wall() - state.authorities[authority].created_at_ms) >= FOLLOW_AFTER_S * 1000

    async def _check_gossip_keys(self) -> float:
        await self._try("gossip keys", self.gossip.sync)
        return POLL_S / 4 if self.gossip.has_work else CLOCK_CHECK_S

    # -------------------------------------------------------------------------------- helpers

    async def _try(self, what: str, attempt: Callable[[], Awaitable[None]]) -> None:
        """Run `attempt`, backing off after failures."""
        failures, not_before = self._retry.get(what, (0, 0.0))
        if self._clock.now() < not_before:
            return
        try:
            await attempt()
        except OrcaError as error:
            level = _log.warning if failures in {0, 5} else _log.debug
            level("PKI maintenance failed", what=what, reason=error.message)
            wait_s = retry_s(failures + 1, random.random())
            self._retry[what] = (failures + 1, self._clock.now() + wait_s)
        else:
            self._retry.pop(what, None)

    def _stamp(self) -> dict[str, Any]:
        return {
            "request_id": RequestId(self._ids.fresh()),
            "at_ms": WallMs(self._clock.wall()),
            "actor": f"node:{self._node}",
        }

    async def _change_gossip_key(self, *, version: int, removals: int | None) -> None:
        command = ChangeSettings(
            **self._stamp(), gossip_key_version=version, gossip_key_removals=UNSET if removals is None else removals
        )
        await self._propose(command)

    async def _propose(self, command: Command) -> None:
        raise_if_rejected(await self._replica.propose(command))
