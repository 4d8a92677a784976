"""Build and connect gossip, the mesh, Raft, PKI and secrets: the services that all other features use."""

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from typing import Final

import trio

from consensus.driver import ReplicaDriver
from consensus.replica import Replica
from consensus.state.commands import AdmitNode
from consensus.state.commands.base import SCHEMA
from consensus.subgroup import SubgroupConfig
from node.api.audit_reader import AuditLog
from node.api.peer_client import PeerClients
from node.api.routing import routes_of
from node.api.token_management import ApiTokens
from node.cluster.endpoints.api_tokens_and_audit import ApiTokenEndpoints
from node.cluster.endpoints.join_tokens_and_ca import TrustEndpoints
from node.cluster.endpoints.members_and_gossip import GossipEndpoints
from node.cluster.endpoints.node_admin_and_placement import NodeAdminEndpoints
from node.cluster.endpoints.quorum import QuorumEndpoints
from node.cluster.endpoints.secrets import SecretEndpoints
from node.cluster.endpoints.shared_domains import SharedDomainEndpoints
from node.cluster.endpoints.sso import SsoEndpoints
from node.cluster.fact_publisher import LocalNode
from node.cluster.membership import Membership
from node.cluster.membership.dial_back import DialBack
from node.cluster.membership.fact_transport import FactTransport
from node.cluster.membership.host_probe import probe_absent_hosts
from node.cluster.membership.link_checks import LinkChecks
from node.cluster.membership.peer_facts import PeerFacts
from node.cluster.memory_usage import report_memory_usage
from node.cluster.node_admin_and_placement import NodeAdmin
from node.cluster.pki.clone_detection import CloneDetector
from node.cluster.pki.local_node_removal import Removal
from node.cluster.pki.setup import LocalTrust, StartupTrust, Trust
from node.cluster.registration import register_node
from node.cluster.replication.blob_sharing import BlobSharing
from node.cluster.replication.quorum_api_operations import Quorum
from node.cluster.replication.quorum_recovery import QuorumRecovery
from node.cluster.replication.raft_event_dispatch import StateChanges
from node.cluster.replication.raft_transport import RaftTransport
from node.cluster.replication.state_feed import StateFeed
from node.cluster.replication.state_staleness import Freshness
from node.cluster.replication.voter_controller import VoterController
from node.cluster.secrets import Secrets
from node.cluster.sso.operations import SingleSignOn
from node.cluster.store_monitor import monitor_store
from node.cluster.upgrade_check import check_peer_releases
from node.cluster.witness_role import become_witness, wanted_role
from node.core.clock.node_clock import doubted_jump_ms
from node.core.network.listen_addresses import join_host_port
from node.core.services.lookup import referenced_blobs
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from node.core.tasks.callback_hooks import Hook
from node.feature import Feature, NodeContext
from node.mesh.driver import Handler, Mesh, MeshAddress, StreamHandler
from node.mesh.stream_purpose import Purpose
from node.mesh.tls_socket import TlsStream
from node.store.discarded_raft_log_export import LogArchiver
from node.store.raft_log_store import FileLogStore
from orca.errors import OrcaError
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAddresses, NodeFacts
from orca.model.units import WallMs
from orca.version import VERSION

_BOOTSTRAP_WAIT_S: Final = 30.0


class ClusterServices:
    """These components depend on each other in cycles, which the lambdas resolve. `stop` shuts the node down."""

    def __init__(
        self, context: NodeContext, log: FileLogStore, started: StartupTrust, facts: NodeFacts, stop: Callable[[], None]
    ) -> None:
        self._context = context
        self._log_store = log
        node, clock, ids = context.identity.node, context.clock, context.ids
        self.addresses = NodeAddresses()
        self.changes = StateChanges(context.observed)
        self.peer_facts = PeerFacts(context.observed)
        self.on_peers = Hook[[]]()
        """Other nodes reported something that may change routes."""
        local = LocalTrust(started, clock, lambda: self.replica.state, lambda: self.trust.controller.is_current())
        self.membership: Membership = self._build_membership(local)
        self.mesh = Mesh(node, context.rng(), address_of=self.membership.mesh_address, credentials=local.credentials)
        self._carrier = FactTransport(self.mesh.connect, context.rng())
        self._transport = RaftTransport(self.mesh, lambda peer, message: self.replica.receive(peer, message))
        self.replica: ReplicaDriver = self._build_replica(log)
        self.local_node = LocalNode(facts, context.observed, context.record, self.membership.tell_node, self._replan)
        self.dial_back = self._build_dial_back()
        self.links = LinkChecks(self.mesh, context.observed, self._report_failed_links)
        self.feed = StateFeed(
            self.replica,
            self.mesh.connect,
            clock,
            Freshness(clock.now()),
            others=self._feed_sources,
            regrouped=self.changes.regrouped,
        )
        self.proposer = Proposer(self.replica, clock, ids)
        self.reader = StateReader(node, clock, self.replica, self.feed.age_s)
        self.peers = PeerClients(self.reader, self.membership.members, self._connect_api)
        self.blob_sharing = BlobSharing(context.blobs, self.mesh, others=self.other_nodes)
        self._voters, self._recovery = self._build_quorum(log)
        self.quorum = Quorum(self._voters, self._recovery)
        self.trust: Trust = Trust(
            local,
            self.replica,
            self.mesh,
            self.membership,
            self._voters,
            clock=clock,
            ids=ids,
            others=self.other_nodes,
            fed_age_s=self.feed.fed_age_s,
            decided=self.changes.decided,
        )
        self.clones = CloneDetector(
            context.environment,
            clock,
            local.credentials,
            record=context.record,
            state=lambda: self.replica.state,
            address_of=self.membership.mesh_address,
            changed=self.changes.decided,
        )
        self.removal = Removal(started.kept, lambda: self.replica.state, self.local_node.removed)
        self._trust_service = self.trust.control(
            self.removal, self.reader.observation, lambda: self.addresses.mesh, stop
        )
        self.secrets = self._build_secrets(local)
        self.tokens = ApiTokens(self.proposer)
        self._sso = SingleSignOn(self.proposer, self.reader, local.data_keys, self.secrets.values.of_own)
        self.audit = AuditLog(self.replica, lambda: context.observed.nodes.values())
        self.admin = NodeAdmin(self.replica, self.proposer, self.reader, context.observed.view)
        self._subscribe()

    def _subscribe(self) -> None:
        self.mesh.removed_by.subscribe(self.removal.mark_removed)
        self.peer_facts.changed.subscribe(self._peers_changed)
        self.changes.on_stored.subscribe(self._stored)
        self.changes.on_store_error.subscribe(self.local_node.store_failed)
        self.changes.on_newer_epoch.subscribe(self._recovery.outranked)

    @property
    def has_left(self) -> bool:
        """Whether `orca leave` has succeeded on this node."""
        return self._trust_service.has_left

    def surround_leaving(self, leaving: Callable[[float], AbstractAsyncContextManager[None]]) -> None:
        """Have `orca leave` remove this node within `leaving`, which gets the seconds that it may take first."""
        self._trust_service.leaving = leaving

    def feature(self) -> Feature:
        """Return the routes, mesh handlers and tasks."""
        return Feature(
            routes=routes_of(
                GossipEndpoints(self.membership, self.reader, lambda: self.replica.state.nodes),
                QuorumEndpoints(self.quorum, self.reader),
                TrustEndpoints(self._trust_service, self.reader),
                NodeAdminEndpoints(self.admin),
                SharedDomainEndpoints(self.proposer, self.reader),
                SecretEndpoints(self.secrets.control, self.proposer, self.reader),
                ApiTokenEndpoints(self.tokens, self.audit, self.reader),
                SsoEndpoints(self._sso, self.secrets.control, self.tokens),
            ),
            mesh_handlers={
                Purpose.INTENT: self.feed.serve,
                Purpose.CONTENT: self.blob_sharing.serve,
                Purpose.STANDING: self._recovery.serve,
                Purpose.TRUST: self.trust.service.serve,
                Purpose.SECRETS: self.secrets.sharing.serve,
                Purpose.LOG_SECRETS: self.secrets.in_logs.rpc.serve,
                Purpose.DIAL_BACK: self.dial_back.serve,
                Purpose.LINK_CHECK: self.links.serve,
                Purpose.FACTS: self.membership.serve_facts,
            },
            early_tasks={
                "node certificates": self.trust.controller.run,
                "data key rotation": partial(self.secrets.keeper.run, self.changes.decided),
                "own secret migration": partial(self.secrets.migration.run, self.changes.decided),
                "credential keys": partial(self.secrets.credentials.keys.run, self.changes.decided),
                "credential encryption": partial(self.secrets.spec_encryption.run, self.changes.decided),
                "voter selection": self._voters.run,
                "voter report": self._report_voters,
                "quorum recovery": self._recovery.run,
                "history repair": self._recovery.keep_one_history,
                "epoch comparison": self._recovery.compare_epochs,
                "state feed": self.feed.follow,
                "host probes": partial(
                    probe_absent_hosts,
                    self._context.observed,
                    lambda: self.replica.state.nodes,
                    self.membership.mesh_address,
                    self.replica.observed_state_changed,
                ),
            },
            tasks={
                "node registration": self._register,
                **({"witness role": self._become_witness} if self._context.config.witness is not False else {}),
                "dial-back check": self.dial_back.run,
                "link checks": self.links.run,
                "memory usage": partial(report_memory_usage, self.local_node),
                "store monitor": lambda: monitor_store(
                    self.local_node, self._context.events.retained, self._has_store_recovered
                ),
                "blob collection": partial(
                    self._context.blobs.run_garbage_collection,
                    lambda: referenced_blobs(self.replica.state),
                    self.replica.read_barrier,
                ),
            },
        )

    async def start_network(
        self, nursery: trio.Nursery, handlers: Mapping[Purpose, Handler], streams: Mapping[Purpose, StreamHandler]
    ) -> None:
        """Start the mesh and gossip, which Raft needs to find its peers. Raises ConflictError on a clone."""
        config = self._context.config
        await self.clones.check_before_listening()
        run_mesh = partial(
            self.mesh.run,
            handlers,
            config.gossip.host,
            config.mesh_port and config.mesh_port + config.port_offset,
            stream_handlers={Purpose.RAFT: self._transport.serve, **streams},
            join=self._serve_join,
            unreachable=self.replica.unreachable,
        )
        mesh = MeshAddress(config.gossip.advertise, (await nursery.start(run_mesh)).port)
        await nursery.start(self._carrier.run)
        gossip_port = config.gossip.port and config.gossip.port + config.port_offset
        gossip = await nursery.start(self.membership.run, gossip_port, mesh)
        self.addresses = NodeAddresses(
            mesh=join_host_port(mesh.host, mesh.port), gossip="" if self.membership.is_delegated else str(gossip)
        )

    async def check_at_start(self) -> None:
        """Run the checks that need the replayed state. Raises ConflictError beside too old nodes, and on a clone."""
        join_peers = (peer.node for peer in self.trust.started.own.peers)
        await check_peer_releases(self.mesh, self.replica.state, join_peers)
        await self.dial_back.check_at_start()
        await self.clones.check_registration(self.addresses.mesh)

    def go_live(self) -> None:
        """Publish this node and act on the state, now that the log is replayed."""
        self.membership.tell_node(self.local_node.facts)
        self.changes.go_live()

    async def bootstrap_before_serving(self) -> None:
        """Give a new cluster its data key and its CA, which the very first request may need.

        A node must start even if its store cannot be written. The registration task then finishes the bootstrap.
        """
        with trio.move_on_after(_BOOTSTRAP_WAIT_S), suppress(OrcaError):
            await self.trust.bootstrap(self._registration())

    def other_nodes(self) -> list[NodeId]:
        """Return the live nodes of the cluster, without this one."""
        seen = self.membership.sightings().values()
        alive = [one.node for one in seen if one.is_alive and one.node != self._context.identity.node]
        if alive or self.replica.state.nodes:
            return alive
        return [peer.node for peer in self.trust.started.own.peers]  # gossip knows no one yet

    def _live_peers(self) -> list[NodeId]:
        """A node that has just joined may hear from the leader before it hears any gossip."""
        leader = self.replica.leader
        return self.other_nodes() or ([] if leader is None or self.replica.is_leader else [leader])

    def _feed_sources(self) -> list[NodeId]:
        """Fall back to all nodes when gossip knows none: its key may have changed while this node was down."""
        alive, facts = self.other_nodes(), self._context.observed.nodes
        # Two nodes with full disks would otherwise follow each other.
        storing = [node for node in alive if node not in facts or not facts[node].store_problem]
        return storing or alive or [node for node in self.replica.state.nodes if node != self._context.identity.node]

    async def _serve_join(self, stream: TlsStream, host: str) -> None:
        serve = self.trust.join_server.serve if stream.pipe.certificate is None else self.clones.serve
        await serve(stream, host)

    def _connect_api(self, node: NodeId, subject: bytes) -> AbstractAsyncContextManager[trio.abc.Stream]:
        return self.mesh.connect_stream(node, Purpose.API, subject=subject)

    def _report_failed_links(self, peers: tuple[NodeId, ...]) -> None:
        self.local_node.update(failed_links=peers)

    def _stored(self) -> None:
        if not self.replica.outage:
            self.local_node.store_succeeded()

    async def _has_store_recovered(self) -> bool:
        """A sole voter has no outage to end, so without this check it would recover only at its next write."""
        return not self.replica.outage and await self._log_store.has_space()

    def _peers_changed(self) -> None:
        if self.changes.is_live:
            self.on_peers()
        self._replan()

    def _replan(self) -> None:
        if self.changes.is_live:
            self.replica.observed_state_changed()

    async def _register(self) -> None:
        """Finish the bootstrap, then keep this node's record up to date: a clone may overwrite its addresses."""
        await self.trust.bootstrap(self._registration())
        while True:
            heard = self.changes.decided.count
            await register_node(self.replica, self._registration)
            await self.changes.decided.wait(heard)

    async def _become_witness(self) -> None:
        config, data_path = self._context.config, self._context.data_path
        await become_witness(self.local_node, config, data_path, lambda: self.replica.state, self.changes.decided)

    def _registration(self) -> AdmitNode:
        identity, at_ms = self._context.identity, self._context.clock.wall()
        return AdmitNode(
            node=identity.node,
            name=identity.name,
            addresses=self.addresses,
            schema=SCHEMA,
            release=VERSION,
            is_witness=wanted_role(self._context.config, self.replica.state, identity.node),
            at_ms=at_ms,
        )

    def _build_membership(self, trust: LocalTrust) -> Membership:
        context = self._context
        return Membership(
            context.config.gossip_offset,
            context.identity,
            context.clock,
            context.environment,
            self.peer_facts,
            context.record,
            zone=context.config.labels.get("zone", ""),
            seeds=trust.started.seeds,
            belongs=trust.belongs,
            removed_at=lambda node: self._removed_at(trust, node),
            address_of=trust.address_of,
            send_frame=lambda node, frame: self._carrier.send(node, frame),
            key_ledger=lambda: self.trust.controller.gossip,
            members_changed=self.changes.decided.notify,
        )

    def _removed_at(self, trust: LocalTrust, node: NodeId) -> WallMs | None:
        """Return when `node` was removed. A node that was away has heard of its own removal, but not of the time."""
        at_ms = trust.removed_at(node)
        if at_ms is None and node == self._context.identity.node and self.removal.reason:
            return self._context.clock.wall()
        return at_ms

    def _build_replica(self, log: FileLogStore) -> ReplicaDriver:
        """Build the Raft replica. The first node of a cluster starts as its only voter."""
        context, node = self._context, self._context.identity.node
        machine = Replica(
            node,
            frozenset({node}) if context.identity.is_founder else frozenset(),
            log.load(),
            context.rng(),
            context.ids,
            log_entries_kept=context.config.store.log_entries_kept,
            changes_max=context.config.scheduler.allocations_per_plan,
        )
        machine.clock_jump_ms = lambda: doubted_jump_ms(context.clock)
        return ReplicaDriver(
            machine,
            context.clock,
            write=log.save,
            load=log.load_again,
            beliefs=context.observed.view,
            listener=self.changes,
            transport=self._transport,
            publish_blocked=self.membership.tell_blocked,
            blocked_of=self.peer_facts.blocked.get,
        )

    def _build_dial_back(self) -> DialBack:
        return DialBack(self.mesh, self.membership.mesh_address, self._live_peers, self.local_node.set_dial_problem)

    def _build_secrets(self, trust: LocalTrust) -> Secrets:
        context = self._context
        return Secrets(
            self.replica,
            self.mesh,
            trust.data_keys,
            context.clock,
            context.ids,
            others=self.other_nodes,
            environment=context.environment,
        )

    async def _report_voters(self) -> None:
        """Publish the voters while this node leads. Nodes outside the Raft group have no other way to know them."""
        while True:
            heard = self.changes.regrouped.count
            voters = self.replica.raft.membership.voters if self.replica.is_leader else ()
            if voters != self.local_node.facts.voters:
                self.local_node.update(voters=voters)
            await self.changes.regrouped.wait(heard)

    def _build_quorum(self, log: FileLogStore) -> tuple[VoterController, QuorumRecovery]:
        context, settings = self._context, self._context.config.cluster
        voters = VoterController(
            context.identity.node,
            context.clock,
            self.replica,
            seen=self.membership.sightings,
            facts=lambda: context.observed.nodes,
            record=context.record,
            config=SubgroupConfig(wanted=settings.voters, replace_after_s=settings.voter_replace_after_s),
            changed=self.changes.decided,
        )
        discarded = LogArchiver(log, context.data_path)
        recovery = QuorumRecovery(
            self.replica,
            self.mesh,
            context.clock,
            context.rng(),
            context.ids,
            alive=self.other_nodes,
            set_aside=lambda: discarded.set_aside(context.clock.wall()),
            record=context.record,
            changed=self.changes.decided,
        )
        return voters, recovery
