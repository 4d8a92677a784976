"""The composition root: makes the clock, the store, the machines and their drivers.

One nursery holds every task of the node. `node.supervising` begins anew what it can do without for a moment; when
another task fails the node ends, and what it runs goes on without it until the next start takes it over.
"""

import os
import random
from contextlib import AbstractAsyncContextManager
from functools import partial

import structlog
import trio

from consensus.state.commands import AdmitNode
from consensus.state.commands.base import SCHEMA
from node import changes
from node.addresses import join_host_port
from node.alert_feed import AlertFeed
from node.api.audit import AuditTrail
from node.api.authentication import Gate
from node.api.server import Api, ApiAddresses, ApiListen
from node.beliefs import BeliefTable
from node.certificates import Certificates
from node.control import Control
from node.cron.keeper import CronKeeper
from node.cron.listener import EventListener
from node.describing import announce, api_url, own_facts
from node.doctor.own import OwnReport, make_doctor
from node.endings import EndedJobs
from node.entrance import make_proxy, open_entrance, open_port, open_udp_port
from node.exporting import make_telemetry
from node.figures.history import FigureHistory
from node.figures.store import SeriesStore
from node.figuring import make_figures
from node.gpu.driver import GpuWatch, find_nvml
from node.group.contents import ContentSharing
from node.group.feeding import IntentFeed
from node.group.freshness import Freshness
from node.group.images import share_images
from node.group.quorum import Quorum
from node.group.transport import RaftTransport
from node.health.probes import HealthDriver
from node.images.service import ImageService
from node.introducing import introduce
from node.isolation.driver import Isolation
from node.llama.driver import Llama
from node.making import Ground, make_keeper, make_membership, make_mesh, make_recovery, make_replica
from node.membership.carrier import FactCarrier
from node.membership.facts import KnownFacts
from node.mesh.driver import Handler, MeshAddress
from node.mesh.purpose import Purpose
from node.metrics.scrape import metrics_of
from node.names.parts import endpoint_of, make_names
from node.noticing import make_notifier
from node.parting import part_after, stop_when_left
from node.prose.driver import Writer
from node.proxy.farewell import Farewells
from node.proxy.remote import RemoteInstances
from node.pushes.desk import PushDesk
from node.pushes.webhooks import Webhooks
from node.rate_sharing import RateSharing
from node.reconciler.driver import ReconcilerDriver
from node.reconciler.machine import Reconciler
from node.remedying import Remedying
from node.runtimes import make_docker, make_runtimes, make_volumes
from node.saving import make_backups
from node.scaling.driver import make_scaling
from node.scaling.waking import Waking
from node.secrets import Secrets
from node.singletons.parts import make_singletons
from node.sources import SystemClock, SystemIds
from node.storage.monitor import VolumeMonitor
from node.storage.mounts import Mounts
from node.storage.service import StorageService
from node.storage.survey import PathSurvey
from node.store.blobs import BlobStore
from node.store.directory import DataDirectory
from node.store.environment import Environment
from node.store.events import EventLog
from node.store.log_store import FileLogStore
from node.store.set_aside import SetAside
from node.supervising import Parts, uphold
from node.trust.parts import StartedTrust, Trust
from node.wiring import Wiring
from node.workload_files import WorkloadFiles, memory_places
from orca.client.discover import SOCKET_NAME
from orca.config import NodeConfig
from orca.model.event import EventKind
from orca.model.ids import NodeId
from orca.model.node import NodeAddresses
from orca.model.view import IngressView, NodeView
from orca.version import VERSION

_log = structlog.get_logger("orca.node")


class Agent:
    """One node, from its data directory up."""

    def __init__(
        self, config: NodeConfig, directory: DataDirectory, log: FileLogStore, started: StartedTrust, stop: trio.Event
    ) -> None:
        environment = self._environment = log.environment
        self._config = config
        self._path = directory.path
        self._clock = SystemClock()
        self._ids = SystemIds()
        self._seeds = random.Random()
        self._identity = started.identity
        self._trust = Trust(started, self._clock, self._ids, lambda: self._replica.state)
        self._node_addresses = NodeAddresses()
        self._stop = stop
        self._started_at_ms = self._clock.wall()
        self._events = EventLog(environment, self._identity.node, keep=config.store.events_kept)
        self._blobs = BlobStore(directory.blobs_path)
        self._health = HealthDriver(self._clock)
        self._proxy = make_proxy(config, self._path, self._clock, self._rng())
        self._docker = make_docker(config, self._identity, self._clock)
        self._runtimes = make_runtimes(self._identity, self._clock, self._path, self._blobs, self._docker, self._proxy)
        self._beliefs = BeliefTable(self._clock.wall)
        self._addresses = ApiAddresses(tcp=())
        self._ingress: tuple[IngressView, ...] = ()
        ended = EndedJobs(environment)
        known_ends = ended.load()
        for status in known_ends.values():
            self._beliefs.put_status(status)  # nothing will change them, so nobody else would tell
        self._wiring = Wiring(
            identity=self._identity,
            clock=self._clock,
            beliefs=self._beliefs,
            events=self._events,
            health=self._health,
            proxy=self._proxy,
            runtimes=self._runtimes,
            files=WorkloadFiles(
                self._path / "files",
                self._blobs.path,
                name=str(self._identity.node),
                memory=memory_places(os.environ, os.geteuid()),
            ),
            ended=ended,
            facts=own_facts(self._identity, config),
        )
        self._gpus = GpuWatch(self._identity.name, find_nvml, self._wiring.tell_gpus, self._wiring.record)
        known = KnownFacts(self._beliefs)
        ground = self._ground = Ground(config, self._identity, self._clock, self._ids, self._rng)
        self._membership = self._wiring.membership = make_membership(
            ground, environment, known, self._trust, self._wiring.record
        )
        self._mesh = make_mesh(ground, self._trust.credentials, self._membership)
        self._transport = RaftTransport(self._mesh)
        self._replica = make_replica(ground, log, self._beliefs.view, self._wiring, self._transport)
        self._transport.receive = self._replica.receive
        machine = Reconciler(self._identity.node, config.reconciler, self._rng(), known_ends)
        self._reconciler = ReconcilerDriver(machine, self._runtimes, self._wiring, self._clock, config.reconciler)
        self._wiring.replica, self._wiring.reconciler = self._replica, self._reconciler
        known.changed, known.rates_heard = self._wiring.peers_changed, self._proxy.demand.hear
        self._contents = self._wiring.contents = ContentSharing(self._blobs, self._mesh, others=self._other_nodes)
        freshness, regrouped = Freshness(self._clock.now()), self._wiring.regrouped
        self._feed = IntentFeed(
            self._replica, self._mesh.connect, self._clock, freshness, others=self._nodes_to_ask, regrouped=regrouped
        )
        self._keeper = make_keeper(ground, self._replica, self._membership, self._beliefs, self._wiring)
        self._connect_trust(environment)
        self._recovery = self._wiring.recovery = make_recovery(
            ground, self._replica, self._mesh, self._other_nodes, SetAside(log, self._path), self._wiring
        )
        self._trail = AuditTrail(self._clock, self._ids, self._replica.propose)
        self._api = self._make_api(self._make_control())

    def _rng(self) -> random.Random:
        return random.Random(self._seeds.getrandbits(64))

    def _make_images(self) -> ImageService:
        parts = (self._identity.node, self._clock, self._replica, self._mesh, self._secrets, self._docker)
        return ImageService(*parts, others=self._other_nodes, alive=lambda: self._beliefs.nodes)

    def _connect_trust(self, environment: Environment) -> None:
        """Trust, and what rests on it: secrets, and the doctor."""
        self._trust.connect(
            self._replica,
            self._mesh,
            self._membership,
            self._keeper,
            others=self._other_nodes,
            fed_age_s=self._feed.fed_age_s,
            decided=self._wiring.decided,
        )
        self._mesh.removed, self._trust.removal.tell = self._trust.removal.heard, self._wiring.removed
        self._membership.members_changed = self._wiring.decided.ring
        endpoint = endpoint_of(self._wiring.endpoint, self._docker)
        self._remote = RemoteInstances(self._mesh, endpoint)
        self._names = self._wiring.names = make_names(
            self._ground, self._docker, self._replica, self._beliefs, self._remote, self._proxy.uses
        )
        self._waking = Waking(self._replica, self._clock)
        self._proxy.uses.wanted = self._waking.wanted
        self._proxy.reach_other_nodes(self._remote.dial)
        opening = partial(open_port, self._config), partial(open_udp_port, self._config)
        self._proxy.open_ports_by(*opening, self._wiring.port_refused)
        self._proxy.tell_of_breakers(self._wiring.breaker_changed)
        self._farewells = self._wiring.farewells = Farewells(
            self._mesh,
            self._proxy.wait_unrouted,
            self._wiring.drain_from_here,
            others=self._other_nodes,
            intent=self._replica,
        )
        self._secrets = Secrets(
            self._replica, self._mesh, self._trust.data_keys, self._clock, self._ids, others=self._other_nodes
        )
        self._wiring.secrets = self._secrets.values
        self._proxy.read_secrets(self._secrets.values.named_by_ingress)
        self._singletons = self._wiring.singletons = make_singletons(
            self._config, self._identity, self._path, self._replica, self._mesh, self._clock, self._wiring
        )
        self._isolation = self._wiring.isolation = Isolation(
            self._identity.node, self._feed, changed=self._wiring.permits_changed
        )
        self._certificates = Certificates(
            self._replica,
            self._mesh,
            self._trust.data_keys,
            self._clock,
            self._ids,
            others=self._other_nodes,
            secrets=self._secrets.values,
            tell=self._wiring.record,
            proofs=self._proxy.proofs,
            dns_command=self._config.acme.dns_command,
            show=self._proxy.set_certificates,
            decided=self._wiring.decided,
        )
        self._doctor = make_doctor(
            self._mesh,
            self._clock,
            self._replica,
            self._membership,
            OwnReport(
                *(environment, self._path, self._trust.credentials, self._membership),
                facts=self._wiring.facts,
                engine_root=None if self._docker is None else self._docker.data_root,
                names_problem=lambda: "" if self._names is None else self._names.problem,
            ),
        )

    async def run(self, task_status: trio.TaskStatus[NodeView]) -> None:
        """Start everything in the order in which it is needed, and hold it."""
        entrance = await open_entrance(self._config)
        self._ingress = entrance.views
        async with trio.open_nursery() as nursery:
            await nursery.start(self._events.run)
            await nursery.start(self._wiring.keep_records)
            await self._start_talking(nursery)
            await nursery.start(self._replica.run)
            self._wiring.record(EventKind.NODE_STARTED, f"{self._identity.name} started")
            await nursery.start(self._health.run)
            await nursery.start(self._reconciler.run)
            self._wiring.go_live()
            runs = {
                kind.value: partial(one.run, self._wiring.runtime_published) for kind, one in self._runtimes.items()
            }
            uphold(nursery, self._wiring.record, runs)
            await nursery.start(self._proxy.serve, entrance.listeners, entrance.tls_listeners)
            self._addresses = await nursery.start(self._api.serve, self._api_listen())
            self._wiring.answer_calls(await nursery.start(self._webhooks.run))
            parts: Parts = {
                "audit": self._trail.run,
                "rates": RateSharing(self._proxy.demand, self._membership.tell_rates, self._other_nodes).run,
                "introduction": self._introduce,
                "contents": partial(self._blobs.keep_swept, lambda: changes.blobs_kept(self._replica.state)),
                "notices": self._notifier.run,
                "events that start jobs": self._listener.run,
                "remedies": self._remedying.run,
                "volumes": self._volume_monitor.run,
                "scaling": self._scaling.run,
                "waking": self._waking.run,
                "figures": self._figures.run,
                "GPUs": self._gpus.run,
                "telemetry": self._telemetry.run,
                "language model": self._llama.run,
                **self._images.tasks(self._wiring.decided, self._config.store.unused_images_kept_s),
            }
            uphold(nursery, self._wiring.record, parts)
            nursery.start_soon(stop_when_left, self._membership.left, self._stop)
            self._wiring.tell_api(self._api_url())
            view = self._describe()
            announce(view, self._node_addresses.mesh)
            task_status.started(view)
            await part_after(self._stop, self._wiring, self._proxy)
            nursery.cancel_scope.cancel()

    async def _start_talking(self, nursery: trio.Nursery) -> None:
        """Mesh and gossip, which the replica needs to find its peers, and the keeper of the group."""
        config = self._config
        mesh_port = config.mesh_port and config.mesh_port + config.port_offset
        handlers: dict[Purpose, Handler] = {
            Purpose.INTENT: self._feed.serve,
            Purpose.CONTENT: self._contents.serve,
            Purpose.PINNED_IMAGE: self._images.peers.serve,
            Purpose.STANDING: self._recovery.serve,
            Purpose.TRUST: self._trust.service.serve,
            Purpose.SECRETS: self._secrets.sharing.serve,
            Purpose.STORAGE: self._survey.serve,
            Purpose.DOCTOR: self._doctor.serve,
            Purpose.FACTS: self._membership.serve_facts,
            Purpose.FAREWELL: self._farewells.serve,
            Purpose.LEASES: self._singletons.desk.serve,
            Purpose.CERTIFICATES: self._certificates.signer.serve,
            Purpose.PROOFS: self._certificates.proving.serve,
        }
        handlers |= share_images(self._docker, self._mesh, lambda: self._replica.state, self._other_nodes)
        carrier = FactCarrier(self._mesh.connect, self._rng())
        self._membership.send_frame = carrier.send
        run_mesh = partial(
            self._mesh.run,
            handlers,
            config.gossip.host,
            mesh_port,
            stream_handlers={
                Purpose.RAFT: self._transport.serve,
                Purpose.API: self._api.serve_node,
                Purpose.TUNNEL: self._remote.serve,
            },
            join=self._trust.desk.serve,
            unreachable=self._replica.unreachable,
        )
        address = await nursery.start(run_mesh)
        gossip_port = config.gossip.port and config.gossip.port + config.port_offset
        await nursery.start(self._remote.run)
        await nursery.start(carrier.run)
        told = MeshAddress(config.gossip.advertise, address.port)
        gossip = await nursery.start(self._membership.run, gossip_port, told)
        self._node_addresses = NodeAddresses(
            mesh=join_host_port(config.gossip.advertise, address.port),
            gossip="" if self._membership.is_delegated else str(gossip),
        )
        cron = CronKeeper(self._clock, self._replica, lambda: self._beliefs.statuses, changed=self._wiring.decided)
        parts: Parts = {
            "certificates of nodes": self._trust.keeper.run,
            "data keys": self._secrets.keeper.run,
            "certificates of the ingress": self._certificates.keeper.run,
            "orders for certificates": self._certificates.orders.run,
            "group of voters": self._keeper.run,
            "outranking": self._recovery.run,
            "other groups": self._recovery.meet,
            "backups": self._backups.run,
            "cron": cron.run,
            "intent": self._feed.follow,
            "leases": self._singletons.run,
            "isolation": self._isolation.run,
            **({} if self._names is None else {"names of services": self._names.run}),
        }
        uphold(nursery, self._wiring.record, parts)

    def _other_nodes(self) -> list[NodeId]:
        """The living nodes of this cluster, without this one."""
        seen = self._membership.sightings().values()
        alive = [one.node for one in seen if one.is_alive and one.node != self._identity.node]
        if alive or self._replica.state.nodes:
            return alive
        return [peer.node for peer in self._trust.started.own.peers]  # gossip knows nobody yet

    def _nodes_to_ask(self) -> list[NodeId]:
        """The living nodes; all others when gossip knows nobody: its key may have changed while this node was away."""
        return self._other_nodes() or [node for node in self._replica.state.nodes if node != self._identity.node]

    def _api_listen(self) -> ApiListen:
        config = self._config
        port = config.api_port and config.api_port + config.port_offset
        return ApiListen(
            host=config.api_host,
            port=port,
            socket_path=str(self._path / SOCKET_NAME),
            names=config.api.names,
            tls=self._trust.credentials.web_context if config.has_api_tls else None,
        )

    def _make_api(self, control: Control) -> Api:
        gate = Gate(
            control.tokens, self._clock.now, owner_uid=os.getuid(), trusts_loopback=self._config.trusts_loopback
        )
        parts = (self._replica, self._beliefs, self._proxy, self._mesh, self._environment, self._gpus)
        guards = (gate.limiter, self._trust.desk.attempts)
        control.metrics = metrics = metrics_of(control, self._identity.name, *parts, guards)
        telling = (self._config.telemetry, self._identity, self._clock, self._rng(), metrics.snapshot)
        self._telemetry = make_telemetry(*telling, self._replica, self._proxy)
        self._notifier = make_notifier(
            self._identity.node,
            self._clock,
            self._rng(),
            self._replica,
            control,
            self._secrets.values,
            connect=self._reach,
            record=self._wiring.record,
            changed=self._wiring.decided,
        )
        self._listener = EventListener(
            self._clock,
            self._replica,
            lambda: self._beliefs.statuses,
            lambda: AlertFeed(control, self._reach),
            changed=self._wiring.decided,
        )
        self._remedying = Remedying(self._config.ai.auto_remediate, self._replica, control, self._reach)
        self._scaling = make_scaling(
            self._replica, self._clock, control, self._reach, lambda: self._beliefs.statuses, self._other_nodes
        )
        series = SeriesStore(self._environment)
        self._figures = make_figures(
            self._identity,
            self._clock,
            self._path,
            series,
            self._environment,
            self._events,
            credentials=self._trust.credentials,
            replica=self._replica,
            control=control,
            proxy=self._proxy,
            connect=self._reach,
            gpus=self._gpus.figures,
        )
        control.connect_copy = self._remote.connect
        control.figures = FigureHistory(self._figures.recorder, series)
        control.model = self._llama = Llama(self._config.ai, self._clock, self._rng())
        control.redactor = self._secrets.values.redactor
        control.writer = Writer(self._config.ai, self._secrets.values.readable_by)
        api = Api(control, gate, self._trail, connect=self._reach, tracer=self._telemetry.tracer)
        metrics.include(self._wiring.decisions, self._events, self._health, self._reconciler, api, self._llama)
        control.pushes.serve_as = api.serve_as
        sources = self._replica, self._clock, self._ids, control.pushes, control.webhooks
        self._webhooks = Webhooks(*sources, value=self._secrets.values.of_own, record=self._wiring.record)
        return api

    def _reach(self, node: NodeId, subject: bytes) -> AbstractAsyncContextManager[trio.abc.Stream]:
        """The API of another node."""
        return self._mesh.connect_stream(node, Purpose.API, subject=subject)

    def _make_control(self) -> Control:
        self._images = self._make_images()
        control = Control(
            cluster=self._identity.cluster,
            node=self._identity.node,
            clock=self._clock,
            ids=self._ids,
            replica=self._replica,
            beliefs=self._beliefs,
            events=self._events,
            blobs=self._blobs,
            runtimes=self._runtimes,
            membership=self._membership,
            quorum=Quorum(self._keeper, self._recovery),
            secrets=self._secrets.control,
            doctor=self._doctor,
            age_s=self._feed.age_s,
            images=self._images,
            describe_node=self._describe,
        )
        control.trust = self._trust.control(control.observation, lambda: self._node_addresses.mesh, self._stop.set)
        self._connect_storage(control)
        control.pushes = PushDesk(self._path / "git", self._ids, pack_bytes_max=self._config.api.push_bytes_max)
        control.left_out = self._proxy.left_out
        return control

    def _connect_storage(self, control: Control) -> None:
        """Backups, and the protection of application data."""
        node, clock, replica, beliefs = self._identity.node, self._clock, self._replica, self._beliefs
        volumes = make_volumes(self._path, self._docker)
        engine = None if self._docker is None else self._docker.volume_data
        self._backups = make_backups(
            self._ground,
            replica,
            self._trust.data_keys,
            control,
            volumes,
            binds=None if engine is None else engine.of_binds(),
            blobs=self._blobs,
            sharing=self._contents,
            statuses=lambda: beliefs.statuses,
            connect=self._reach,
            record=self._wiring.record,
        )
        restores = self._wiring.restores = control.volumes.restores
        self._wiring.mounts = Mounts(clock, replica, beliefs, volumes, engine, self._path / "files", self._blobs.path)
        self._survey = PathSurvey(node, self._mesh, self._other_nodes)
        control.storage = StorageService(node, clock, replica, self._survey.run)
        self._volume_monitor = VolumeMonitor(
            node,
            clock,
            replica,
            beliefs,
            self._events,
            volumes=volumes,
            engine=engine,
            restores=restores,
            fetch=self._contents.ensure,
        )

    def _describe(self) -> NodeView:
        return NodeView(
            facts=self._wiring.facts(),
            is_leader=self._replica.is_leader,
            allocations=len(self._replica.state.copies.of_node(self._identity.node)),
            started_at_ms=self._started_at_ms,
            api=self._api_url(),
            ingress=self._ingress,
            data_dir=str(self._path),
        )

    def _api_url(self) -> str:
        """Where it listens, empty when only its socket is there."""
        config = self._config
        listens = [api_url(*one[:2], config.gossip.advertise, is_tls=config.has_api_tls) for one in self._addresses.tcp]
        return listens[0] if listens else ""

    async def _introduce(self) -> None:
        """Found the cluster, or note what is new about this node; tried until the group takes it."""
        await self._trust.found(self._introduction())
        await introduce(self._replica, self._introduction)

    def _introduction(self) -> AdmitNode:
        return AdmitNode(
            node=self._identity.node,
            name=self._identity.name,
            addresses=self._node_addresses,
            schema=SCHEMA,
            release=VERSION,
            at_ms=self._clock.wall(),
        )
