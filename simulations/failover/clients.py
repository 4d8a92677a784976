"""Clients that send held requests through the ingress of any host, and a worker whose writes nobody waits for."""

from collections.abc import Generator, Mapping
from typing import Final

from consensus.state.queries.updates.status import is_shut
from node.app_data.replication import lease
from node.ingress.route_builder import hold_of
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId, ServiceId
from orca.model.replicas.allocation import DesiredStatus
from simulations.failover import member as members
from simulations.failover.containers import Container
from simulations.failover.host import Host
from simulations.failover.ledger import Ledger
from simulations.failover.machine import DATABASE, FRONTEND, PROJECT, Machine
from simulations.failover.ownership import Steps
from simulations.failover.pool import Writes
from simulations.world import World

REQUESTS_MAX: Final = 12
_DONE: Final = object()


class Clients:
    """`successes` counts the responses that clients have seen. While it `is_quiet`, nothing new is written.

    The host `reader`, if there is one, reads from the database all the time.
    """

    def __init__(self, world: World, hosts: Mapping[NodeId, Host], ledger: Ledger) -> None:
        self._world, self._hosts, self._ledger = world, hosts, ledger
        self._rng = world.random_stream("clients")
        self._rate = self._rng.pick((0.15, 0.5, 0.9))
        self._worker_rate = self._rng.pick((0.0, 0.02, 0.3))
        self._requests: list[Steps] = []
        self.successes = 0
        self.is_quiet = False
        self.reader: Host | None = None

    @property
    def is_drained(self) -> bool:
        """Whether no request is in flight."""
        return not self._requests

    def tick(self) -> None:
        """Begin a request, perhaps, and let each take a step."""
        if not self.is_quiet and self._rng.happens(self._rate):
            self.request(self._rng.pick(list(self._hosts.values())), self._rng.pick((FRONTEND, FRONTEND, DATABASE)))
        if not self.is_quiet and self._rng.happens(self._worker_rate):
            for host in self._hosts.values():
                for container in host.containers.running.values():
                    self._write(container)
        if self.reader is not None:
            self._requests.append(self._read(self.reader.machine))
        self._requests = [one for one in self._requests[-REQUESTS_MAX:] if next(one, _DONE) is not _DONE]

    def request(self, ingress: Host, service: ServiceId) -> None:
        """Begin a request."""
        self._requests.append(self._request(ingress.machine, service))

    def _read(self, ingress: Machine) -> Steps:
        hold = hold_of(ingress.state, ingress.state.services[DATABASE])
        if hold is not None and self._find(ingress, DATABASE) is not None:
            is_outdated = ingress.plane.state.failover[PROJECT].epoch != hold.epoch
            is_confirmed = yield from self._confirm(ingress, hold, 0)
            if is_confirmed and is_outdated:
                self._ledger.on_outdated_read(hold.epoch)

    def _request(self, ingress: Machine, service: ServiceId) -> Steps:
        if is_shut(ingress.state, PROJECT):
            return  # a client that waits at the gate is like one that comes later
        if ingress.suffers("paused_gate"):
            return
        record = ingress.state.services.get(service)
        if record is None or not ingress.has_daemon or (target := self._find(ingress, service)) is None:
            return
        hold = hold_of(ingress.state, record)
        while self._rng.happens(0.3):
            yield
        database = target if service == DATABASE else self._connect(target)
        if database is None or not (write := self._write(database)):
            return
        is_pooled = database.volume is not database.machine.places[PROJECT].plain
        while self._rng.happens(0.3):
            yield
        if hold is None or not is_pooled:  # a stale hold promises nothing once the volume has left the pool
            self.successes += 1
        else:
            yield from self._confirm(ingress, hold, write)

    def _find(self, caller: Machine, service: ServiceId) -> Container | None:
        """Return one of the replicas that the caller's state has, if it responds."""
        replicas = caller.state.allocation_table.of_service(service).values()
        if not (wanted := [one for one in replicas if one.desired is DesiredStatus.RUNNING]):
            return None
        chosen = self._rng.pick(wanted)
        container = self._hosts[chosen.node].containers.running.get(chosen.id)
        return container if container is not None and caller.talks_to(container.machine) else None

    def _connect(self, frontend: Container) -> Container | None:
        machine, database = frontend.machine, frontend.connection
        if not (frontend.is_running and machine.is_running):
            return None
        is_open = database is not None and database.is_running and machine.talks_to(database.machine)
        if not is_open or self._rng.happens(0.1):
            frontend.connection = self._find(machine, DATABASE) if machine.has_daemon else None
        return frontend.connection

    def _write(self, container: Container) -> Writes:
        machine = container.machine
        if container.volume is None or not (container.is_running and machine.is_running):
            return 0
        return 0 if machine.suffers("hung_disk", "full_disk") else self._ledger.write(machine, container.volume)

    def _confirm(self, ingress: Machine, hold: WriteHold, write: Writes) -> Generator[None, None, bool]:
        """Ask the owner until it confirms, the ingress sees the epoch end, or the time is up. Return whether it has."""
        deadline, asked = self._world.now + hold.timeout_s, None
        waiting: Steps = iter(())
        while self._world.now < deadline and ingress.has_daemon:
            group = ingress.state.failover.get(PROJECT)
            if group is None or not members.may_confirm(group, hold):
                return False
            owner = self._hosts[group.owner]
            member = owner.members.get(hold.group)
            if member is not None and owner.machine.has_daemon and ingress.talks_to(owner.machine):
                if member is not asked:
                    asked = member
                    states = (ingress.state, owner.machine.state)
                    may_use_lease = all(lease.is_confined_to_owner(state, hold) for state in states)
                    waiting = member.confirm(hold, may_journal=True, may_use_lease=may_use_lease)
                if next(waiting, _DONE) is _DONE:
                    self.successes += 1
                    if write:
                        self._ledger.on_confirmed(write, group.owner, member.directory.record.group)
                    return True
            yield
        return False
