"""Keep a project with `failover` running under faults. No acknowledged write may ever be missing.

Each run has rounds of random faults, with at most one that destroys a copy. After each, the project must be served and
protected again, and the scheduler must come to rest. Then a few single faults hit the healthy cluster, for which the
promises are stricter: what may move, how soon, and that no copy is sent whole. Some runs end with the project's
removal. Most clusters of two servers also have a witness.
"""

from collections.abc import Callable
from functools import partial
from itertools import groupby
from typing import Final

from consensus.failover.ownership import is_pausing
from consensus.failover.reports import can_fail_over, owner_report, reports_of
from consensus.scheduler.failover.owner_health import TRIAL_MS
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.restores import ForgetReplacedData
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.queries.witnesses import server_count, witnesses
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from orca.model.failover.reports import CopyFault
from orca.model.ids import NodeId
from orca.model.replicas.allocation import DesiredStatus
from simulations.checker_base import CheckerSet
from simulations.failover.cluster import Cluster
from simulations.failover.host import Host
from simulations.failover.machine import DATABASE, FRONTEND, PROJECT, VOLUME
from simulations.failover.nemesis import DESTRUCTIONS, EVENTS, SICKNESSES, SLOWNESSES, Nemesis
from simulations.fault_selection import FaultMix
from simulations.scenarios.report import Report
from simulations.world import World

NAME: Final = "failover"
ROUNDS: Final = 2
CHAOS_S: Final = 70.0
SETTLED_WITHIN_S: Final = 90.0
RESTING_S: Final = 6.0
TAKEOVER_WITHIN_S: Final = 20.0
RESUMES_WITHIN_S: Final = 45.0
"""With two healthy nodes, writes must resume in this time, and without a command."""
SLOW_RESUMES_WITHIN_S: Final = 60.0
"""The same beside a slow node, which takes longer to prove."""
KNOBS: Final = (*EVENTS, *DESTRUCTIONS)
_HARMLESS_S: Final = {"daemon": 12.0, "blip": 3.0, "no_quorum": 45.0, "paused_gate": 45.0, "old_firewall_rules": 45.0}
"""The faults that must move nothing, and how long they last."""


class Failover:
    """One run of the scenario."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        self.world = World(seed, trace)
        self._rng = self.world.random_stream("scenario")
        self._checks = CheckerSet(self.world, ())
        servers = self._rng.pick((2, 3, 3, 4, 5, 5))
        has_witness = servers == 2 and self.world.random_stream("layout").happens(0.75)
        self.cluster = Cluster(self.world, servers + int(has_witness), self._checks.report)
        if has_witness:
            self.cluster.declare_witness(NodeId("n3"))
        self._nemesis = Nemesis(self.cluster)
        self._given_up = 0

    def run(self) -> Report:
        """Run every phase, up to the first violation."""
        cluster = self.cluster
        cluster.tick()
        if self._rng.happens(0.5):
            cluster.deploy(None)
            self._pass(5.0)
        cluster.deploy(self._nemesis.settings)
        is_good = self._rng.happens(0.3) or self._settle("the first deploy")
        if is_good and all(self._disturb() for _ in range(ROUNDS)):
            all(map(self._moves_at_most_once, self._single_faults()))
        return Report(
            scenario=NAME,
            seed=self.world.seed,
            digest=self.world.digest(),
            mood=FaultMix(amounts=dict.fromkeys(KNOBS, 1.0)),
            violations=self._checks.violations,
            effects={knob: cluster.effects[knob] for knob in KNOBS},
            steps=self.world.actions,
            virtual_s=self.world.now,
            done=cluster.ledger.acknowledged.bit_count() + self._given_up,
        )

    def _disturb(self) -> bool:
        rng, world = self._rng, self.world
        events = [event for event in EVENTS if rng.happens(0.8 if event == "power" else 0.45)] or ["power"]
        pause_s, ends_at = rng.pick((1.5, 3.0, 6.0)), world.now + CHAOS_S
        self._nemesis.take_images()
        if rng.happens(0.5):
            world.after(rng.uniform(0, CHAOS_S), partial(self._destroy, rng.pick(DESTRUCTIONS)))
        while self._pass(min(rng.pause_s(pause_s), ends_at - world.now)) and world.now < ends_at:
            event = rng.pick(events)
            lasts_s = rng.uniform(0, 3.0) if event == "blip" else rng.pause_s(rng.pick((2.0, 10.0, 25.0)))
            undo = self._nemesis.begin(event, self._victim())
            world.at(min(ends_at, world.now + lasts_s), undo)
        return self._settle("healing")

    def _destroy(self, event: str) -> None:
        """Spare the only copy of the data, and the last two servers."""
        cluster, node = self.cluster, self._victim()
        if (group := cluster.group) is None or (event == "remove" and server_count(cluster.state) <= 2):
            return
        is_pooled = bool(group.volumes) and group.change is None
        may_have_data = bool(group.volumes or group.closed_ids)
        if node != group.owner or (is_pooled and group.is_protected) or not (may_have_data or event == "remove"):
            for directory in cluster.machines[node].directories.values():
                cluster.ledger.weakened |= directory.durable | (0 if directory.live is None else directory.live.writes)
            self._nemesis.destroy(event, node)

    def _single_faults(self) -> list[Callable[[], bool]]:
        faults: list[Callable[[], bool]] = [partial(self._move_nothing, self._rng.pick(list(_HARMLESS_S)))]
        faults += [self._rng.pick((self._switch_over, self._delay_standby))]
        if len(self.cluster.state.nodes) > 2:
            faults += [partial(self._take_over, self._rng.pick(("power", "hang", "partition", "hung_disk")))]
            splits = (self._split_off_idle_owner, self._split_off_busy_owner, self._forget_a_takeover)
            faults += [self._rng.pick(splits)]
            faults += [self._rng.pick((self._restart_busy_owner, self._take_over_after_failed_replays))]
            faults += [self._rng.pick((self._resume_beside_a_sick_host,) * 3 + (self._suffer_everywhere,))]
            faults += [self._split_off_owner_with_a_lease]
        if witnesses(self.cluster.state):
            faults += [self._lose_both_servers_in_turn]
        return [
            *faults,
            partial(self._destroy_one_copy, self._rng.pick(("wipe", "restore", "damage"))),
            self._remove_project,
        ]

    def _moves_at_most_once(self, suffer: Callable[[], bool]) -> bool:
        first_entry = len(self.cluster.log) - 1
        if suffer() and len(owners := self._owners_since(first_entry)) > 2:
            self._checks.report("stability", f"one fault has moved the project along {', '.join(owners)}")
        return not self._checks.violations

    def _owners_since(self, first_entry: int) -> list[NodeId]:
        """Return the owners in the log from that position on, with one item for each stay."""
        states = self.cluster.log[first_entry:]
        owners = (state.failover[PROJECT].owner for state in states if PROJECT in state.failover)
        return [owner for owner, _ in groupby(owners)]

    def _move_nothing(self, fault: str) -> bool:
        def placement() -> object:
            containers = self.cluster.hosts[self._group.owner].containers.running
            databases = [name for name, one in containers.items() if one.volume is not None and one.stops_at is None]
            return self._group.owner, self._group.epoch, databases

        before = placement()
        self._suffer(fault, self._group.owner, _HARMLESS_S[fault])
        if self._settle(fault) and placement() != before:
            self._checks.report("stability", f"{fault} has changed {before} to {placement()}")
        return not self._checks.violations

    def _switch_over(self) -> bool:
        before, successor = self._group, self._rng.pick(self._group.synchronous)
        self.cluster.ledger.whole_copies.clear()
        self.cluster.order(SwitchProject, project=PROJECT, node=successor)
        if self._rng.happens(0.5):
            self._replay_after_stepping_down(before.owner)
        if self._settle("a switchover") and self._group.owner != successor:
            self._checks.report("settled", f"{successor} has not taken over: {self._group.failure}")
        return self._has_rejoined(before, "a switchover")

    def _replay_after_stepping_down(self, owner: NodeId) -> None:
        """Restart the owner's daemon, with a state from before the switchover, once its last snapshot has arrived."""
        self.world.run(self.world.now + TAKEOVER_WITHIN_S, lambda: self._group.phase is FailoverPhase.ELECTING)
        self._nemesis.begin("daemon", owner)()
        self._suffer("late_state", owner, 8.0)

    def _delay_standby(self) -> bool:
        before = self._group
        self.cluster.ledger.whole_copies.clear()
        self._suffer("partition", self._rng.pick(before.standbys), 12.0)
        return self._has_rejoined(before, "a standby was cut off")

    def _take_over(self, fault: str) -> bool:
        before = self._group
        self.cluster.ledger.whole_copies.clear()
        self._suffer("blip", self._rng.pick(before.standbys), 1.5)  # so that the guarantors differ
        undo = self._nemesis.begin(fault, before.owner)
        self._await_successor(before.owner, fault)
        undo()
        return self._has_rejoined(before, f"the owner's {fault}")

    def _lose_both_servers_in_turn(self) -> bool:
        """Beside a witness, the survivor confirms alone. The copy that has missed those writes must not serve."""
        cluster = self.cluster
        first = self._rng.pick(self._group.members)
        (second,) = (node for node in self._group.members if node != first)
        bring_back_first = self._nemesis.begin("power", first)
        if not self._takes_writes_after(TAKEOVER_WITHIN_S, [cluster.hosts[second]]):
            self._checks.report("resumes", f"{second} does not go on alone")

        bring_back_second = self._nemesis.begin("power", second)
        bring_back_first()
        self._pass(RESUMES_WITHIN_S)
        if cluster.hosts[first].containers.is_volume_in_use():
            self._checks.report("durability", f"the stale copy on {first} serves")
        bring_back_second()
        return self._settle("the loss of both servers")

    def _resume_beside_a_sick_host(self) -> bool:
        cluster = self.cluster
        # After an earlier move for a stall, the project rightly stays where it is for a while.
        if self._group.is_on_trial:
            self.world.run(self.world.now + TRIAL_MS / 1000, lambda: not self._group.is_on_trial)
        if self._group.is_on_trial:
            return True

        owner = self._group.owner
        fault = self._rng.pick((*SICKNESSES, *SLOWNESSES, *SLOWNESSES))
        within_s = SLOW_RESUMES_WITHIN_S if fault in SLOWNESSES else RESUMES_WITHIN_S
        sick = owner if self._rng.happens(0.7) else self._rng.pick(self._group.standbys)
        healthy = [cluster.hosts[node] for node in cluster.state.nodes if node != sick]
        undo = self._nemesis.begin(fault, sick)

        # Success must still hold at the end, because some faults take a while to show.
        if not self._takes_writes_after(within_s, healthy):
            self._checks.report("resumes", f"no write succeeds {within_s:g} s after the {fault} of {sick}")
        if fault in SLOWNESSES and (self._group.owner == sick or self._group.synchronous == (sick,)):
            self._checks.report("resumes", f"writes still wait for {sick} {within_s:g} s after its {fault}")
        if fault == "killed_engine" and cluster.hosts[sick].containers.is_volume_in_use():
            self._checks.report("resumes", f"the database still runs on {sick}, which has no engine")
        undo()
        return self._settle(f"the {fault} of {sick}")

    def _takes_writes_after(self, seconds: float, hosts: list[Host]) -> bool:
        """Let that time pass, and return whether a write through one of `hosts` succeeded in its last seconds."""
        clients = self.cluster.clients
        self._pass(seconds - 4.0)
        before = clients.successes
        for _ in range(4):
            clients.request(self._rng.pick(hosts), DATABASE)
            self._pass(1.0)
        return clients.successes > before

    def _suffer_everywhere(self) -> bool:
        """A fault that shows on every node moves nothing. One that shows only on the owner moves the project once."""
        faults = ("killed_engine", "full_disk", "large_packets", "slow_disk", "failing_send", "failing_start")
        fault = self._rng.pick(faults)
        first_entry = len(self.cluster.log) - 1
        ends = [self._nemesis.begin(fault, node) for node in self.cluster.state.nodes]
        self._pass(70.0)
        for end in ends:
            end()
            self._pass(1.0)

        self._settle(f"{fault} everywhere")
        moves = len({state.failover[PROJECT].epoch for state in self.cluster.log[first_entry:]}) - 1
        if moves > int(fault in {"failing_send", "failing_start"}):
            self._checks.report("stability", f"{fault} on every node has moved the project {moves} times")
        return not self._checks.violations

    def _split_off_idle_owner(self) -> bool:
        """The owner is replaced while it is idle and its clock is wrong. Its ingress and database can be reached."""
        cluster, before = self.cluster, self._group
        cluster.ledger.whole_copies.clear()
        cluster.clients.is_quiet = True
        cluster.machines[before.owner].has_endless_leases = True
        self._pass(3.0)
        undo = self._nemesis.begin("lost_control", before.owner)
        self._await_successor(before.owner, "lost_control")
        # Any write to the former owner changes its data, after which the lease is not used.
        only_to_new_owner = self._rng.happens(0.7)
        containers = [one for host in cluster.hosts.values() for one in host.containers.running.values()]
        for frontend in containers if only_to_new_owner else ():
            frontend.connection = None
            if frontend.volume is None and frontend.machine.node == before.owner:
                frontend.is_running = False
        for _ in range(4):
            cluster.clients.request(cluster.hosts[before.owner], FRONTEND)
        self._pass(1.5)
        cluster.clients.is_quiet = False
        self._pass(8.0)
        cluster.machines[before.owner].has_endless_leases = False
        undo()
        return self._has_rejoined(before, "the owner was split off")

    def _split_off_owner_with_a_lease(self) -> bool:
        """An owner that runs every replica is replaced while it serves reads, and hears nothing of the election."""
        if self._rng.happens(0.5):
            return True
        cluster = self.cluster
        cluster.frontends = 0
        cluster.deploy(self._nemesis.settings)
        if not self._settle("stopping the frontends"):
            return False

        before = self._group
        cluster.ledger.whole_copies.clear()
        cluster.clients.is_quiet = True
        cluster.clients.reader = cluster.hosts[before.owner]
        ends = [self._nemesis.begin("lost_control", before.owner)]
        self.world.run(self.world.now + TAKEOVER_WITHIN_S, lambda: self._group.phase is FailoverPhase.ELECTING)
        ends.append(self._nemesis.begin("partition", before.owner))  # a rejected renewal would end the lease
        self._await_successor(before.owner, "partition")
        self._pass(2.0)

        cluster.clients.reader = None
        cluster.clients.is_quiet = False
        for end in ends:
            end()
        return self._has_rejoined(before, "an owner with a lease was split off")

    def _split_off_busy_owner(self) -> bool:
        """The owner goes on sending to standbys that have reported in the election, and are late to hear its result."""
        cluster, before = self.cluster, self._group
        cluster.ledger.whole_copies.clear()
        undo = self._nemesis.begin("lost_control", before.owner)
        self.world.run(self.world.now + TAKEOVER_WITHIN_S, lambda: self._group.owner != before.owner)
        ends = [self._nemesis.begin("late_state", node) for node in before.standbys]
        cluster.clients.request(cluster.hosts[before.owner], DATABASE)
        self._pass(4.0)
        for end in ends:
            end()
        self._await_successor(before.owner, "lost_control")
        undo()
        return self._has_rejoined(before, "the owner was split off")

    def _forget_a_takeover(self) -> bool:
        """A host with a full store restarts after a takeover, while the former owner's database still responds."""
        cluster = self.cluster
        before = self._group
        cluster.ledger.whole_copies.clear()
        forgetful = self._rng.pick([node for node in cluster.state.nodes if node != before.owner])
        ends = [self._nemesis.begin("full_store", forgetful), self._nemesis.begin("lost_control", before.owner)]
        self._pass(TAKEOVER_WITHIN_S)

        self._nemesis.begin("daemon", forgetful)()
        self._suffer("late_state", forgetful, 10.0)
        for end in ends:
            end()
        return self._has_rejoined(before, "a host has forgotten a takeover")

    def _restart_busy_owner(self) -> bool:
        """The owner's daemon dies after a standby has journalled a snapshot that the owner has yet to record."""
        self._await_journalled_write()
        return self._move_nothing("daemon")

    def _take_over_after_failed_replays(self) -> bool:
        """The owner dies while journals have confirmed writes, and for a while no standby can replay them."""
        before = self._group
        self.cluster.ledger.whole_copies.clear()
        self._await_journalled_write()
        ends = [self._nemesis.begin("failing_replay", node) for node in before.standbys]
        undo = self._nemesis.begin("power", before.owner)
        self._pass(12.0)
        for end in ends:
            end()
        self._await_successor(before.owner, "power")
        undo()
        return self._has_rejoined(before, "replays have failed")

    def _await_journalled_write(self) -> None:
        group = self._group
        directories = [self.cluster.machines[node].directories[group.id] for node in group.standbys]

        def is_only_in_a_journal() -> bool:
            stored = 0
            for directory in directories:
                stored |= directory.newest
            return bool(self.cluster.ledger.acknowledged & ~stored)

        self.world.run(self.world.now + RESTING_S, is_only_in_a_journal)

    def _destroy_one_copy(self, event: str) -> bool:
        """With every other member healthy, this excuses no loss."""
        self._nemesis.take_images()
        self._pass(5.0)
        node = self._group.owner if self._rng.happens(0.7) else self._rng.pick(self._group.standbys)
        self.cluster.ledger.is_rebuilding = True
        self._nemesis.destroy(event, node)
        return self._settle(f"the {event} of {node}")

    def _remove_project(self) -> bool:
        """The history outlasts the volume and a power cut of its owner, and every copy goes when it is erased."""
        cluster, group = self.cluster, self._group
        if not group.settings.history.keep_s or self._rng.happens(0.6):
            return True
        cluster.clients.is_quiet = True
        cluster.order(RemoveServices, project=PROJECT)
        self.world.run(self.world.now + SETTLED_WITHIN_S, lambda: not cluster.state.allocations)
        self._pass(3.0)
        newest = cluster.machines[group.owner].directories[group.id].record.newest
        self._given_up = cluster.ledger.acknowledged.bit_count()
        cluster.ledger.acknowledged = 0  # the operator gives these writes up
        if not cluster.order(RemoveVolume, volume=VOLUME, removal="removal"):
            self._checks.report("settled", "the volume of the removed project cannot be removed")

        self._suffer("power", group.owner, self._rng.pick((2.0, TAKEOVER_WITHIN_S)))
        self._pass(10.0)
        directory = None if cluster.group is None else cluster.machines[self._group.owner].directories.get(group.id)
        if directory is None or not any(
            newest and snapshot <= newest for snapshot in directory.record.history.snapshots
        ):
            self._checks.report("history", "the history has not outlasted the removal of its volume")

        cluster.order(ForgetReplacedData, project=PROJECT, with_history=True)
        self._pass(5.0)
        if keepers := [node for node in cluster.state.nodes if group.id in cluster.machines[node].directories]:
            self._checks.report("space", f"{keepers[0]} still has a copy after the history was erased")
        return not self._checks.violations

    def _suffer(self, fault: str, node: NodeId, seconds: float) -> None:
        undo = self._nemesis.begin(fault, node)
        self._pass(seconds)
        undo()

    def _await_successor(self, former: NodeId, fault: str) -> None:
        def is_replaced() -> bool:
            owner = self._group.owner
            return owner != former and self.cluster.hosts[owner].containers.is_volume_in_use()

        self.world.run(self.world.now + TAKEOVER_WITHIN_S, is_replaced)
        if not is_replaced():
            self._checks.report("settled", f"no standby serves {TAKEOVER_WITHIN_S:g} s after the owner's {fault}")

    def _has_rejoined(self, before: FailoverGroup, after: str) -> bool:
        if self._settle(after):
            for node in self.cluster.ledger.whole_copies:
                if node in before.members:
                    self._checks.report("increments", f"{node} was sent a whole copy after {after}")
        return not self._checks.violations

    def _settle(self, after: str) -> bool:
        """Run until the project has been in order for a while, with nothing added to the log."""
        cluster, began_at = self.cluster, self.world.now
        since, entries, successes = began_at, 0, 0
        while self.world.now - since < RESTING_S or cluster.clients.successes == successes:
            if not self._pass(1.0):
                return False
            problem = self._problem() or ("the scheduler does not rest" if len(cluster.log) != entries else "")
            if problem:
                since, entries, successes = self.world.now, len(cluster.log), cluster.clients.successes
            if self.world.now - began_at > SETTLED_WITHIN_S:
                problem = problem or "no request succeeds"
                self._checks.report("settled", f"{SETTLED_WITHIN_S:g} s after {after}: {problem}")
            elif problem and self.world.now - began_at > SETTLED_WITHIN_S / 3:
                self._intervene()
        cluster.ledger.weakened, cluster.ledger.is_rebuilding = 0, False
        return not self._checks.violations

    def _intervene(self) -> None:
        """Give the command that a destroyed copy may need if other faults came on top of it.

        A damaged owner whose switchover was called off would wait ten minutes. One without data is not replaced unless
        a standby is proved to have all of it.
        """
        if (group := self.cluster.group) is None or group.accepts_loss:
            return
        reports = reports_of(group, self.cluster.observed.nodes)
        owner = owner_report(group, reports)
        if owner is not None and owner.fault is CopyFault.DAMAGED and is_pausing(group, self.cluster.wall()):
            self.cluster.order(SwitchProject, project=PROJECT, node=self._rng.pick(group.standbys))
        elif owner is None and self.cluster.ledger.weakened and not can_fail_over(group, reports):
            for node in [node for node in group.standbys if node in reports and reports[node].has_data][:1]:
                self.cluster.order(SwitchProject, project=PROJECT, node=node, accepts_loss=True)

    def _problem(self) -> str:
        cluster, state = self.cluster, self.cluster.state
        if (group := cluster.group) is None or not group.volumes or group.change is not None:
            return "its volume is not in the pool"
        reports = reports_of(group, cluster.observed.nodes)
        if group.phase is not FailoverPhase.SERVING or group.successor is not None:
            return "its owner is changing"
        if (owner := owner_report(group, reports)) is None or not can_fail_over(group, reports):
            return "it is not protected"
        wanted = min(group.settings.standbys, server_count(state) - 1)
        if not len(group.standbys) == len(group.guarantors) == len(owner.following) == wanted:
            return f"of {group.standbys}, {group.guarantors} are guarantors and {owner.following} follow"
        if faulty := [node for node, report in reports.items() if report.fault is not CopyFault.NONE]:
            return f"the copy on {faulty[0]} has a fault"
        replicas = [one for one in state.allocations.values() if one.desired is DesiredStatus.RUNNING]
        running = sorted(one.service for one in replicas if one.id in cluster.hosts[one.node].containers.running)
        return "" if running == [DATABASE] + [FRONTEND] * cluster.frontends else f"its running replicas are {running}"

    @property
    def _group(self) -> FailoverGroup:
        return self.cluster.state.failover[PROJECT]

    def _victim(self) -> NodeId:
        group, nodes = self.cluster.group, list(self.cluster.state.nodes)
        is_aimed = group is not None and group.owner in nodes and self._rng.happens(0.4)
        return group.owner if group is not None and is_aimed else self._rng.pick(nodes)

    def _pass(self, seconds: float) -> bool:
        if not self._checks.violations:
            self.world.run(self.world.now + seconds, lambda: bool(self._checks.violations))
        return not self._checks.violations


def run(seed: int, trace: Callable[[str], None] | None = None) -> Report:
    """Run one seed of this scenario."""
    return Failover(seed, trace).run()
