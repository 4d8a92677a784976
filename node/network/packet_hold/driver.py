"""Keep this host's tables and queues in line with the plan."""

import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from node.core.clock.polling import next_poll_at
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.callback_hooks import Hook
from node.network import netlink
from node.network.address_leases import AddressLeases
from node.network.bridge_setup import HeldBridges, has_ipv6
from node.network.container_lookup_interface import LocalContainers
from node.network.held_projects import guarded_projects
from node.network.packet_hold.exempt_names import ExemptNames, ResolveInCluster
from node.network.packet_hold.plan import Host, Plan, Planner
from node.network.packet_hold.policy import Holds
from node.network.packet_hold.queues import open_queue
from node.network.packet_hold.rules import IPV4, IPV6, IpVersion, Rules
from node.network.packet_hold.tables import BUFFER_BYTES, Table, delete_tables, read_generation, write_tables
from node.network.service_directory import Directory
from node.runtime.network_attachment_types import Neighbour
from orca.errors import RuntimeUnavailableError

_log = structlog.get_logger("orca.network")
CHECK_S: Final = 4.0
"""The time between two listings of the containers, and between two checks that the backstop is still there."""
PAUSE_S: Final = 0.05
START_S: Final = 40.0
"""How long a replica waits for a new daemon to get the sockets from its gates. A gate that hangs takes 30 s."""

Sockets = Mapping[Holds, tuple[int, socket.socket]]
"""The number and the socket of each queue. The socket that owns the tables stands under no holds."""


class PacketHold:
    """The tables of the node that `directory` describes, whose interface to the other nodes is `tunnel`.

    `sockets_changed` is called when `sockets` has changed. `problem` says why this host cannot hold packets, and
    `unheld_networks` why single networks get past its tables.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        directory: Directory,
        state: Callable[[], ClusterState],
        observed: WatchedObservedTable,
        neighbours: LocalContainers,
        leases: AddressLeases,
        *,
        tunnel: str,
        list_containers: Callable[[], Awaitable[list[Neighbour]]],
        resolve: ResolveInCluster,
    ) -> None:
        self._directory = directory
        self._state = state
        self._observed = observed
        self._neighbours = neighbours
        self._leases = leases
        self._tunnel = tunnel
        self._list_containers = list_containers
        self._names = ExemptNames(directory.own, state, resolve, observed.bump)
        self._planner = Planner(directory.own, directory.cluster_addresses)
        self._bridges = HeldBridges()

        self._updating = trio.Lock()
        self._is_started = trio.Event()
        self._containers: Sequence[Neighbour] = ()
        self._listed_with: object = None
        """The attachments of this node's replicas at the last listing."""
        self._plan: Plan | None = None
        self._written: Plan | None = None
        """The plan in the tables, and whether they include the backstop."""
        self._generation = 0
        self._may_have_tables = True

        self.sockets: dict[Holds, tuple[int, socket.socket]] = {}
        self.sockets_changed = Hook[[]]()
        self.problem = ""
        self.unheld_networks: dict[str, str] = {}

    async def run(self, inherited: Sockets, *, task_status: trio.TaskStatus[None]) -> None:
        """Continue with the sockets of the previous daemon, until cancelled. The tables outlive this call."""
        for holds, (number, kept) in inherited.items():
            if holds in self.sockets:  # this task has been started again
                kept.close()
            else:
                self.sockets[holds] = (number, kept)
        self._is_started.set()
        task_status.started()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._names.run)
            await self._follow_changes()

    async def prepare_run(self) -> None:
        """Return once the tables cover a container that starts now. Raises RuntimeUnavailableError.

        A host that cannot hold packets starts it anyway. The verdict names that host.
        """
        if not guarded_projects(self._state()):
            return
        with trio.move_on_after(START_S):
            await self._is_started.wait()
        if not self._is_started.is_set():
            raise RuntimeUnavailableError("the gate has yet to start, so the replica's output would not be held")
        await self._update(needs_listing=True)

    async def uninstall(self) -> None:
        """Remove the tables. Nothing would ever release a packet, also of a container that reuses an address."""
        self._may_have_tables = True
        await self._remove()

    async def _follow_changes(self) -> None:
        check_at = trio.current_time()
        while True:
            seen = self._observed.changes
            is_due = trio.current_time() >= check_at
            if is_due:
                check_at = next_poll_at(CHECK_S)
                await self._notice_reload()
            with suppress(RuntimeUnavailableError):  # a daemon that has never seen the containers leaves the tables
                await self._update(needs_listing=is_due)

            await trio.sleep(PAUSE_S)
            with trio.move_on_at(check_at):
                await self._observed.wait_change(seen)

    async def _notice_reload(self) -> None:
        """Have the tables written again if any rule of the host has changed. The backstop may be gone."""
        async with self._updating:
            if self._written is not None:
                with suppress(OSError):
                    if await trio.to_thread.run_sync(read_generation, self._owner()) == self._generation:
                        return
                self._written = None

    async def _update(self, *, needs_listing: bool) -> None:
        """Write the present plan. Only an update that `needs_listing` repeats a failure. Raises OrcaError."""
        async with self._updating:
            guarded = guarded_projects(self._state())
            specs = self._directory.local_specs() if guarded else []
            has_replica = not guarded.isdisjoint(spec.project for spec in specs)

            # A replica that has left the state may still run.
            may_have_senders = has_replica or self._plan is None or bool(self._plan.bridges)
            networks: dict[str, str] = {}
            if guarded and may_have_senders:
                await self._refresh_containers(is_forced=needs_listing)
                networks = self._neighbours.bridges(self._directory.local_specs())
                host = Host(self._containers, self._leases.leases, networks, self._names.addresses)
                self._plan = self._planner.plan(self._state(), host)
            else:
                self._listed_with = None
                self._plan = Plan()

            reasons = await self._bridges.prepare(self._plan.bridges)
            self.unheld_networks = {networks[bridge]: reasons[bridge] for bridge in reasons.keys() & networks.keys()}
            if not guarded:
                await self._remove()
            elif needs_listing or not self.problem:
                await self._try_to_write(self._plan)

    async def _refresh_containers(self, *, is_forced: bool) -> None:
        attachments = self._neighbours.attachments()
        if attachments == self._listed_with and not is_forced:
            return

        # A takeover must reach the tables although Docker hangs. The last listing then stands.
        has_listing = self._listed_with is not None
        with trio.move_on_after(CHECK_S), suppress(RuntimeUnavailableError):
            self._containers = await self._list_containers()
            has_listing = True
        if not has_listing:
            raise RuntimeUnavailableError("Docker does not list its containers, so their output cannot be held")
        self._listed_with = attachments

    async def _try_to_write(self, plan: Plan) -> None:
        try:
            if plan != self._written:
                await self._write(plan)
        except OSError as error:
            problem = f"that needs root, Linux 5.13, nftables and NFQUEUE ({error.strerror or error})"
            if problem != self.problem:
                _log.error("cannot hold the packets that leave a project", reason=problem)
            self.problem = problem
        else:
            self.problem = ""

    async def _write(self, plan: Plan) -> None:
        """Raises OSError. The queues exist before the rules lead to them, and until they no longer do."""
        self._written = None
        owner = self._owner()
        if not plan.queues:
            open_queue()[1].close()  # a standby must know in advance whether it could
        for holds in plan.queues - self.sockets.keys():
            self.sockets[holds] = open_queue()
        numbers = {holds: number for holds, (number, _) in self.sockets.items()}

        def write() -> int:
            tables = {}
            for ip in _ip_versions():
                for queues in (numbers, None):  # the table without queues is the backstop
                    rules = Rules(ip, self._tunnel, self._directory.range, queues)
                    tables[self._table(ip, is_owned=queues is not None)] = rules.chains(plan)
            write_tables(owner, tables)
            return read_generation(owner)

        self._may_have_tables = True
        self._generation = await trio.to_thread.run_sync(write)
        self._written = plan
        self._keep_only({(), *plan.queues})

    async def _remove(self) -> None:
        if not self._may_have_tables:
            return
        tables = [self._table(ip, is_owned=is_owned) for ip in _ip_versions() for is_owned in (False, True)]
        with suppress(OSError):  # a host that cannot list tables has none
            await trio.to_thread.run_sync(delete_tables, self._owner(), tables)
        self._may_have_tables = False
        self._written = None
        self.problem = ""
        self._keep_only(set())

    def _owner(self) -> socket.socket:
        if () not in self.sockets:
            self.sockets[()] = (0, netlink.open_netfilter(BUFFER_BYTES))
        return self.sockets[()][1]

    def _keep_only(self, wanted: set[Holds]) -> None:
        for holds in self.sockets.keys() - wanted:
            _, unwanted = self.sockets.pop(holds)
            unwanted.close()
        self.sockets_changed()

    def _table(self, ip: IpVersion, *, is_owned: bool) -> Table:
        """Several nodes on one host have different ranges of addresses."""
        suffix = f"{int(self._directory.range.network_address):08x}"
        return Table(ip.family, f"orca-{'hold' if is_owned else 'stop'}-{suffix}", is_owned)


def _ip_versions() -> list[IpVersion]:
    return [IPV4, IPV6] if has_ipv6() else [IPV4]
