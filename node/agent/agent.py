"""The composition root: build the features from the lowest layer up, then start them in order.

One nursery holds every task. Feature tasks are restarted when they fail. A failure of Raft, the mesh, the reconciler,
the proxy or the API stops the node; its containers keep running and the next start adopts them.
"""

import os
import signal
from collections.abc import Iterable
from contextlib import AsyncExitStack
from urllib.parse import urlsplit

import msgspec
import trio

from node.agent.handover.driver import Handover
from node.agent.handover.policy import staying_nodes
from node.agent.host_address import HostAddress
from node.agent.host_check.driver import HostCheck
from node.agent.node_info import announce, api_url, own_facts
from node.agent.oom_protection import protect_daemon
from node.agent.shutdown import DEPENDANTS_S_MAX, drain_node, stop_when_left, will_containers_stop
from node.agent.systemd_notify import notifier
from node.agent.uninstall import uninstall_report
from node.alerts.event_retention import RetainedEvents
from node.alerts.local_model.driver import LocalModel
from node.alerts.setup import alerts_feature
from node.api.audit_writer import AuditTrail
from node.api.authentication import Authenticator
from node.api.caller import Caller
from node.api.dashboard.endpoints import DashboardEndpoints
from node.api.dispatcher import Dispatcher
from node.api.local_access.policy import LoopbackTrust, loopback_trust
from node.api.local_access.processes import marked_as_node
from node.api.routing import routes_of
from node.api.server import Api, ApiAddresses, ApiListen
from node.app_data.backup_setup import Backups
from node.app_data.restore_setup import Restores
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.cluster.pki.setup import StartupTrust
from node.cluster.session_lookup import session_lookup_feature
from node.cluster.setup import ClusterServices
from node.cluster.witness_role import starts_as_witness
from node.core.clock.real_clock import SystemIds
from node.core.network.egress import Egress
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.supervisor import start_supervised
from node.feature import Counters, Feature, NodeContext
from node.ingress.setup import Ingress
from node.mesh.stream_purpose import Purpose
from node.monitoring.clock_watch import load_clock
from node.monitoring.setup import Monitored, Monitoring
from node.network.setup import Network
from node.proxy.ingress_startup import IngressListeners, make_proxy
from node.proxy.server import ProxyServer
from node.runtime.volume_directory import write_durably
from node.services.setup import Services
from node.services.updates.announcements import announcements
from node.store.blobs import BlobStore
from node.store.data_directory import DataDirectory
from node.store.event_log import EventLog
from node.store.event_recorder import EventRecorder
from node.store.lmdb_environment import Environment
from node.store.node_identity import Identity
from node.store.raft_log_store import FileLogStore
from node.workloads.decommission import Decommission
from node.workloads.local_logs_exec import LocalAllocations
from node.workloads.runtime_factory import Runtimes
from node.workloads.setup import Workloads
from node.workloads.trials.trial import Trials
from orca.client.node_discovery import SOCKET_NAME
from orca.config import NodeConfig
from orca.host.uninstall_files import REPORT, REQUEST
from orca.model.events import EventKind
from orca.model.nodes.facts import HeldPort
from orca.model.services.views import NodeView


class Agent:
    """One node. Setting `stop` shuts it down gracefully."""

    def __init__(
        self, address: HostAddress, directory: DataDirectory, log: FileLogStore, started: StartupTrust, stop: trio.Event
    ) -> None:
        self._stop, self._api_url = stop, ""
        self._address = address
        config = address.config
        context = self._context = self._build_context(config, directory, log.environment, started.identity)
        clock = context.clock
        self._started_at_ms = clock.wall()
        facts = own_facts(context.identity, config, is_witness=starts_as_witness(directory.path))
        cluster = ClusterServices(context, log, started, facts, stop.set)
        self._cluster: ClusterServices = cluster
        egress = self._egress = Egress(config, lambda: cluster.replica.state)
        proxy = self._proxy = make_proxy(config, context.data_path, clock, context.rng())
        runtimes = Runtimes(context, proxy, lambda: cluster.replica.state)
        local = LocalAllocations(
            context.identity.node,
            clock,
            cluster.replica,
            context.observed,
            runtimes.by_kind,
            cluster.secrets.in_logs.finder,
        )
        backups = Backups(context, cluster, runtimes, local.exec, Trials(context, cluster, runtimes.bind_sources))
        network = self._network = self._build_network(runtimes)
        ingress = self._ingress = Ingress(context, cluster, proxy, network)
        workloads = self._workloads = Workloads(
            context,
            cluster,
            runtimes,
            local,
            restores=backups.volumes.restores,
            traffic=ingress,
            web_ports=ingress.web_ports,
            connect=network.remote.connect,
            egress=egress,
        )
        ingress.gate.set_permit_issuer(workloads.failover.grants.issue)
        self._decommission = Decommission(context, cluster, runtimes)
        self._docker = runtimes.docker
        authenticator = self._build_authenticator(started)
        model = LocalModel(config.ai, clock, context.rng(), cache_dir=context.data_path / "model-cache")
        monitored = self._build_monitored(runtimes, local, backups, authenticator, model)
        monitoring = Monitoring(context, cluster, monitored)
        restores = Restores(context, cluster, backups, workloads.failover)
        services = self._services = self._build_services(runtimes, monitoring, restores)
        self._features = [
            cluster.feature(),
            session_lookup_feature(cluster.mesh, authenticator.sessions),
            backups.feature(),
            network.feature(),
            ingress.feature(),
            *workloads.features(proxy),
            restores.feature(),
            self._decommission.feature(),
            monitoring.feature(),
            services.feature(),
            alerts_feature(
                context,
                cluster,
                workloads,
                monitoring,
                services.queries,
                services.operations,
                network.tunnels,
                model=model,
                announcements=lambda: announcements(cluster.replica.state),
            ),
        ]
        self._api = self._build_api(authenticator, monitoring)

    def _build_services(self, runtimes: Runtimes, monitoring: Monitoring, restores: Restores) -> Services:
        services = Services(
            self._context,
            self._cluster,
            self._workloads,
            monitoring,
            retention=RetainedEvents,
            describe_node=self._describe,
            serve_as=self._serve_as,
            apply_routes=self._network.apply_routes,
            confirm_shut=self._ingress.confirm_shut,
            check_ports=self._network.port_restrictions.check,
            engine_networks=runtimes.network_names,
            sources=restores.sources,
        )
        self._proxy.activity.wanted.subscribe(services.scale_from_zero.wanted)
        return services

    def _build_api(self, authenticator: Authenticator, monitoring: Monitoring) -> Api:
        context, cluster = self._context, self._cluster
        trail = AuditTrail(context.clock, context.ids, cluster.replica.propose)
        context.routes.add(route for one in self._features for route in one.routes)
        dispatcher = Dispatcher(
            (
                *(route for one in self._features for route in one.routes),
                *routes_of(DashboardEndpoints(authenticator.sessions)),
            ),
            cluster.reader,
            trail,
            cluster.peers,
            check_member=cluster.removal.check,
            digest_keys=cluster.secrets.credentials.request_keys,
            tracer=monitoring.telemetry.tracer,
        )
        self._features.append(Feature(tasks={"audit": trail.run}, counters={"api_requests": dispatcher.counts}))
        return Api(dispatcher, authenticator)

    @property
    def proxy(self) -> ProxyServer:
        """The ingress proxy."""
        return self._proxy

    async def run(self, task_status: trio.TaskStatus[NodeView], proxy_nursery: trio.Nursery | None = None) -> None:
        """Start everything in dependency order, and run until `stop` is set.

        Given a `proxy_nursery`, the proxy keeps serving its open connections there afterwards.
        """
        context, cluster, features = self._context, self._cluster, self._features
        for name in (REQUEST, REPORT):
            await trio.Path(context.data_path, name).unlink(missing_ok=True)
        web_ports = self._ingress.web_ports
        await web_ports.open()
        self._egress.listening(ingress=web_ports.current.views)
        async with AsyncExitStack() as stack:
            stack.enter_context(marked_as_node())
            nursery = await stack.enter_async_context(trio.open_nursery())
            await nursery.start(context.events.run)
            start_supervised(nursery, context.record, {"OOM protection": protect_daemon})
            await nursery.start(self._network.remote.run)
            handlers = {purpose: serve for feature in features for purpose, serve in feature.mesh_handlers.items()}
            streams = {Purpose.API: self._api.serve_node, Purpose.TUNNEL: self._network.remote.serve}
            await cluster.start_network(nursery, handlers, streams)
            for feature in features:
                start_supervised(nursery, context.record, feature.early_tasks)
            await nursery.start(cluster.replica.run)
            await cluster.check_at_start()  # before anything publishes this node's facts or touches a replica
            nursery.start_soon(cluster.clones.watch)
            context.record(EventKind.NODE_STARTED, f"{context.identity.name} started")
            await web_ports.settle()
            web_ports.on_moved.subscribe(self._publish_ingress)
            self._publish_ingress(web_ports.current)
            await self._workloads.start(nursery)
            cluster.go_live()
            start_supervised(nursery, context.record, self._workloads.runtime_tasks())
            await self._ingress.wait_for_certificates()
            ports = web_ports.current
            await (proxy_nursery or nursery).start(self._proxy.serve, ports.listeners, ports.tls_listeners)
            await cluster.bootstrap_before_serving()
            await self._start_api(nursery)
            await self._start_api_for_ingress(nursery)
            self._ingress.routes.route_webhooks(await nursery.start(self._services.webhook_listener.run))
            for feature in features:
                start_supervised(nursery, context.record, feature.tasks)
            nursery.start_soon(stop_when_left, cluster.membership.left, self._stop)
            cluster.local_node.update(api=self._api_url)
            view = self._describe()
            announce(view, cluster.addresses.mesh)
            task_status.started(view)
            if proxy_nursery is not None:  # only a daemon with a process of its own can reload
                nursery.start_soon(self._address.watch, cluster.membership.announce_move, self._reload)
            await self._stop.wait()
            await self._step_down()
            if cluster.has_left:
                await self._decommission.stop_replicas()
            nursery.cancel_scope.cancel()
        if cluster.has_left or await trio.Path(context.data_path, REQUEST).exists():
            await self._clean_up_host()

    async def _step_down(self) -> None:
        """Leave this node's clients to other nodes, and its roles too if the host shuts down."""
        context, cluster = self._context, self._cluster
        is_host_stopping = await will_containers_stop()
        if is_host_stopping:
            await Handover(context, cluster, self._ingress).run()
        await drain_node(cluster.local_node, self._ingress, self._proxy, is_reachable=not self._address.problem())
        if is_host_stopping:  # only now have the replicas had their last request
            notifier().stopping_replicas(DEPENDANTS_S_MAX)
            await self._workloads.stop_dependants(DEPENDANTS_S_MAX)
            await self._workloads.send_files_ahead(staying_nodes(context.identity.node, context.observed.nodes))

    async def _clean_up_host(self) -> None:
        """Remove the rules, processes and mounts that nothing needs any more, and report what is left."""
        context, cluster = self._context, self._cluster
        has_containers = self._docker is not None and self._docker.neighbours.any_left()
        report = uninstall_report(cluster.replica.state, context.identity.node, has_containers=has_containers)
        if self._network.packet_hold is not None:
            await self._network.packet_hold.uninstall()
        if cluster.has_left or not has_containers:
            self._ingress.gate.uninstall()
            await self._network.uninstall()
        if not report.pooled:
            await self._workloads.failover.location.unmount()
        await on_disk(write_durably, context.data_path / REPORT, msgspec.json.encode(report))

    def _reload(self) -> None:
        if not self._stop.is_set():
            signal.raise_signal(signal.SIGUSR2)

    def _build_context(
        self, config: NodeConfig, directory: DataDirectory, environment: Environment, identity: Identity
    ) -> NodeContext:
        clock = load_clock(environment)
        events = EventLog(environment, identity.node, RetainedEvents, keep=config.store.events_kept)
        return NodeContext(
            config=config,
            identity=identity,
            clock=clock,
            ids=SystemIds(),
            data_path=directory.path,
            environment=environment,
            blobs=BlobStore(directory.blobs_path),
            events=events,
            record=EventRecorder(events, clock),
            observed=WatchedObservedTable(clock.wall),
        )

    def _build_authenticator(self, started: StartupTrust) -> Authenticator:
        config = self._context.config
        loopback = loopback_trust(config, cluster_identifies_users=started.own.identifies_local_users)
        return Authenticator(
            self._cluster.tokens,
            self._context.clock.now,
            owner_uid=os.getuid(),
            loopback=loopback,
            admin_group=config.api.admin_group,
            trusted_proxies=config.proxy.trusted_proxies,
        )

    def _build_network(self, runtimes: Runtimes) -> Network:
        network = Network(self._context, self._cluster, runtimes.docker, self._proxy.activity, self._egress)
        runtimes.wasm.cluster_access = network.guests
        return network

    async def _start_api(self, nursery: trio.Nursery) -> None:
        config = self._context.config
        listen = ApiListen(
            host=config.api_host,
            port=config.api_port and config.api_port + config.port_offset,
            socket_path=str(self._context.data_path / SOCKET_NAME),
            names=config.api.names,
            cluster_names=self._dashboard_names,
            tls=self._cluster.trust.credentials.web_context if config.has_api_tls else None,
        )
        addresses: ApiAddresses = await nursery.start(self._api.serve, listen)
        self._egress.listening(control=(port for _, port in addresses.tcp))
        self._publish_held("API", addresses.tcp)
        if addresses.tcp:
            self._api_url = api_url(*addresses.tcp[0], config.gossip.advertise, is_tls=config.has_api_tls)

    def _publish_ingress(self, ports: IngressListeners) -> None:
        self._egress.listening(ingress=ports.views)
        self._ingress.local.listening(ports)
        self._publish_held("ingress", [(view.host, view.port) for view in ports.views])

    def _publish_held(self, holder: str, addresses: Iterable[tuple[str, int]]) -> None:
        local_node = self._cluster.local_node
        held = [port for port in local_node.facts.held_ports if port.holder != holder]
        held += [HeldPort(host=host, port=port, holder=holder) for host, port in addresses]
        local_node.update(held_ports=tuple(held))

    async def _start_api_for_ingress(self, nursery: trio.Nursery) -> None:
        listen = ApiListen(host="127.0.0.1", cluster_names=self._dashboard_names, is_for_ingress=True)
        addresses: ApiAddresses = await nursery.start(self._api.serve, listen)
        _, port = addresses.tcp[0]
        self._ingress.routes.route_dashboard(port)

    def _dashboard_names(self) -> tuple[str, ...]:
        """Return the host names that an admin has given to the dashboard of the whole cluster."""
        settings = self._cluster.replica.state.settings
        urls = () if settings.sso is None else settings.sso.dashboard_urls
        names = (settings.dashboard_domain, *(urlsplit(url).hostname for url in urls))
        return tuple(name for name in names if name)

    async def _serve_as(
        self, caller: Caller, path: str, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        await self._api.serve_as(caller, path, task_status=task_status)

    def _build_monitored(
        self,
        runtimes: Runtimes,
        local: LocalAllocations,
        backups: Backups,
        authenticator: Authenticator,
        model: LocalModel,
    ) -> Monitored:
        host = HostCheck(
            self._context, lambda: self._cluster.local_node.facts, self._ingress.web_ports, runtimes.docker
        )
        return Monitored(
            proxy=self._proxy,
            gpus=self._workloads.gpus,
            on_log_lines=self._workloads.on_log_lines,
            measure_replicas=local.measure,
            backup_metrics=backups.metrics,
            pool_metrics=self._workloads.failover.driver.metrics,
            largest_volumes=self._workloads.failover.largest_volumes,
            backup_findings=backups.findings,
            engine_directories=tuple if runtimes.docker is None else runtimes.docker.storage_directories,
            network=self._network,
            token_guard=authenticator.limiter,
            trusts_all_local_users=authenticator.loopback is LoopbackTrust.EVERYONE,
            possible_relays=authenticator.local_access.doubts,
            address_problem=self._address.problem,
            model_report=model.report,
            host_report=host.report,
            counters=self._counters,
        )

    def _counters(self) -> Counters:
        return {name: counts for feature in self._features for name, counts in feature.counters.items()}

    def _describe(self) -> NodeView:
        replica = self._cluster.replica
        return NodeView(
            facts=self._cluster.local_node.facts,
            is_leader=replica.is_leader,
            allocations=len(replica.state.allocation_table.of_node(self._context.identity.node)),
            started_at_ms=self._started_at_ms,
            api=self._api_url,
            ingress=self._egress.ingress,
            data_dir=str(self._context.data_path),
        )
