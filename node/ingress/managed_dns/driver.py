"""Update the managed zones while this node leads, each independently of the others."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.commands.public_address import ReportZone
from consensus.state.queries.ingress.managed_domains import routed_domains
from consensus.state.records.public_address import DomainStatus, ZoneRecord
from node.cluster.setup import ClusterServices
from node.core.clock.real_clock import boot_clock
from node.core.ingress.public_address.eligibility import Candidate, Rank, candidates
from node.feature import NodeContext
from node.ingress.managed_dns.node_selection import FlapDamping, select_addresses
from node.ingress.managed_dns.update_schedule import UpdateSchedule
from node.ingress.managed_dns.zone_plan import ZoneGoal, ZonePlan, stages
from node.ingress.managed_dns.zone_session import ZoneSession, zone_session
from orca.errors import NotAvailableError, NotLeaderError, OrcaError
from orca.model.ids import NodeId
from orca.model.ingress.public_address import DnsAccount
from orca.model.secrets.references import zone_secret

_log = structlog.get_logger("orca.dns")
POLL_S: Final = 0.25
STARTUP_S: Final = 10.0
"""A node that has just started does not yet know which others are alive."""


class ManagedDns:
    """Followers track the nodes too, so that a new leader knows which of them flap."""

    def __init__(self, context: NodeContext, cluster: ClusterServices) -> None:
        self._context = context
        self._cluster = cluster
        self._replica = cluster.replica
        self._ranked: dict[NodeId, Candidate] = {}

    async def run(self) -> None:
        """Run one task for each zone and term of leadership. Cancelling it kills its provider process."""
        replica, observed, decided = self._replica, self._context.observed, self._cluster.changes.decided
        damping, began = FlapDamping(), trio.current_time()
        tasks: dict[tuple[str, int], trio.CancelScope] = {}
        async with trio.open_nursery() as nursery:
            while True:
                state, now = replica.state, trio.current_time()
                if state.dns_zones:
                    self._ranked = damping.step(candidates(state, observed.nodes), now)
                is_informed = now - began > STARTUP_S or state.nodes.keys() <= {*observed.nodes, *observed.departed}
                wanted = {(name, replica.raft.term) for name in state.dns_zones if replica.is_leader and is_informed}
                for key in tasks.keys() - wanted:
                    tasks.pop(key).cancel()
                for key in wanted - tasks.keys():
                    tasks[key] = trio.CancelScope()
                    nursery.start_soon(self._keep, *key, tasks[key])
                await trio.sleep(POLL_S)
                if not (tasks or replica.state.dns_zones):
                    await decided.wait(decided.count)

    def awaits_withdrawal(self) -> bool:
        """Return whether DNS points at this node although others could take its place."""
        state = self._replica.state
        found, own = candidates(state, self._context.observed.nodes), self._cluster.local_node.facts.ingress
        if own is None or all(one.rank is Rank.STOPPING for one in found.values()):
            return False
        for zone in state.dns_zones.values():
            wanted = select_addresses(found, _published(zone), allow_private=zone.allow_private)
            if wanted and (_published(zone) - wanted) & {*own.addresses, *own.private_addresses}:
                return True
        return False

    async def account(self, zone: str) -> DnsAccount:
        """Decrypt the account of a zone. Raises NotAvailableError."""
        return msgspec.json.decode(await self._cluster.secrets.values.of_own(zone_secret(zone)), type=DnsAccount)

    async def _keep(self, name: str, term: int, scope: trio.CancelScope) -> None:
        schedule, revision, domains = UpdateSchedule(), None, dict[str, bool]()
        with scope:
            while True:
                state = self._replica.state
                # Until the lease clock runs, this leader may not have applied its predecessor's last entries.
                if (zone := state.dns_zones.get(name)) and self._replica.lease_time_ms() is not None:
                    if revision != state.revision:
                        revision, domains = state.revision, routed_domains(state, zone)
                    goal = self._goal(zone, domains)
                    if schedule.is_due((goal, zone.version), trio.current_time()):
                        await self._update(zone, goal, term, schedule)
                await trio.sleep(POLL_S)

    def _goal(self, zone: ZoneRecord, domains: dict[str, bool]) -> ZoneGoal:
        epoch = self._replica.raft.epoch
        return ZoneGoal(
            zone=zone.name,
            cluster=self._context.identity.cluster,
            epoch=epoch,
            ttl_s=zone.ttl_s,
            domains=domains,
            addresses=select_addresses(self._ranked, _published(zone), allow_private=zone.allow_private),
            adopting=zone.adopting,
            floating=frozenset(self._replica.state.floating_ips),
            is_new_epoch=zone.epoch != epoch,
        )

    async def _update(self, zone: ZoneRecord, goal: ZoneGoal, term: int, schedule: UpdateSchedule) -> None:
        session, statuses, failure = None, zone.domains, ""
        try:
            async with zone_session() as session:
                plan = ZonePlan(goal, await session.read(zone.name, await self.account(zone.name)))
                await execute_plan(plan, session, partial(self._confirm, zone, term))
                statuses = plan.statuses
        except NotLeaderError:
            schedule.failed(None, trio.current_time())
            return
        except OrcaError as error:
            failure = error.message[:900]
            _log.warning("failed to update a DNS zone", zone=zone.name, reason=failure)
        if await self._report(zone, goal.epoch, statuses, failure) and not failure:
            schedule.succeeded((goal, zone.version), trio.current_time())
        else:
            schedule.failed((goal, zone.version), trio.current_time(), session.retry_s if session else 0.0)

    async def _confirm(self, zone: ZoneRecord, term: int) -> float:
        """Return a recent time at which this node led and the zone had these settings. Raises NotLeaderError."""
        replica, asked_at = self._replica, boot_clock()
        try:
            await replica.read_barrier()
        except OrcaError as error:
            raise NotLeaderError(error.message) from error
        present = replica.state.dns_zones.get(zone.name)
        if not (replica.is_leader and replica.raft.term == term and present and present.version == zone.version):
            raise NotLeaderError("the leader or the zone's settings changed")
        return asked_at

    async def _report(self, zone: ZoneRecord, epoch: int, statuses: dict[str, DomainStatus], failure: str) -> bool:
        """Commit the result if it is new, and return whether the state has it."""
        is_same = (zone.reported_version, zone.domains, zone.failure) == (zone.version, statuses, failure)
        if is_same and (failure or zone.epoch == epoch):
            return True
        at_ms = self._context.clock.wall()
        try:
            await self._cluster.proposer.commit(
                ReportZone(
                    zone=zone.name, version=zone.version, epoch=epoch, domains=statuses, failure=failure, at_ms=at_ms
                )
            )
        except OrcaError:
            return False
        return True


def _published(zone: ZoneRecord) -> set[str]:
    return {address for status in zone.domains.values() if status.is_owned for address in status.addresses}


async def execute_plan(plan: ZonePlan, session: ZoneSession, confirm: Callable[[], Awaitable[float]]) -> None:
    """Apply `plan` in rounds: start the next stage of every name, and wait for all, since each may take many seconds.

    `confirm` returns a recent time at which this node had the right to write. Raises its NotLeaderError, or
    NotAvailableError after trying the other names.
    """
    remaining = {domain: stages(changes) for domain, changes in plan.changes.items()}
    failures: dict[str, str] = {}
    while remaining and session.is_usable:
        current = {domain: later.pop(0) for domain, later in remaining.items()}
        for domain, changes in current.items():
            try:
                for change in changes if session.is_usable else ():
                    await session.start(change, await confirm())
                    after = change.after
                    _log.info("changing DNS records", name=after.name, type=after.type, values=sorted(after.values))
            except NotLeaderError:
                raise
            except NotAvailableError as error:
                failures[domain] = error.message
        rejected = await session.finish() if session.is_usable else {}
        for domain, changes in current.items():
            if problem := rejected.get(changes[0].after.name):
                failures.setdefault(domain, problem)
        remaining = {domain: later for domain, later in remaining.items() if later and domain not in failures}
    if failures:
        domain, problem = next(iter(failures.items()))
        raise NotAvailableError(f"{domain}: {problem}")
