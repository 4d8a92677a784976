"""Boot the cluster, keep the checks running, and play episodes."""

import contextlib
import secrets
import subprocess
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from consensus.scheduler.failover.owner_health import TRIAL_MS
from tests.support.apps.failover import failover_view, start_write
from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.support.hosts.releases import export_commit
from tests.support.hosts.slowness import slow_disk
from tests.support.hosts.wall_clock import install_wall_clock
from tests.support.paths import ROOT
from tests.support.waiting import pause
from tests.system.chaos.actions import Operator
from tests.system.chaos.announcements import ERRING_SERVICES, Announcements
from tests.system.chaos.checks import (
    RESUMES_S,
    SLOW_RESUMES_S,
    Health,
    JobRuns,
    Moves,
    Responses,
    Rows,
    check_one_server_per_volume,
    is_healthy,
)
from tests.system.chaos.faults import Faults, processes_named
from tests.system.chaos.going_back import GoingBack
from tests.system.chaos.history import History
from tests.system.chaos.schedule import (
    EXPECTATIONS,
    FAULT_KINDS,
    GOING_BACK,
    RESTORES,
    SLOWNESSES,
    UPDATES,
    UPDATING,
    Episode,
    Step,
    episodes,
)
from tests.system.chaos.streams import Streams
from tests.system.chaos.traffic import REPORT_PORT, Traffic
from tests.system.chaos.updates import Updates
from tests.system.chaos.uploads import Uploads
from tests.system.chaos.workload import CLIENT, DATABASES, PRESS, REPLICATED, SEED_JOB, Workload, protocols_of, role_of

BALLAST = "DROP TABLE IF EXISTS ballast; CREATE TABLE ballast AS SELECT md5(n::text) FROM generate_series(1, 500000) n"
CHEAP_DISK_BYTES_PER_S = 5 * 2**20
MOVING = {*FAULT_KINDS, "switch_over", "drain"} - {"snapshot", "paused_gate", "old_firewall_rules"}
"""The steps that may change the owner of the project that fails over."""
VISITOR_EVERY_S = 4
SHOWS_WITHIN_S = 30
"""Some faults let writes succeed at first, and the takeover interrupts them."""


@contextlib.contextmanager
def chaos_cluster(commit="", *, is_on_disk=False):
    """Yield three hosts, each with a disk of its own, that run `commit` or else the working tree."""
    has_workstation = _has_package(commit, "orca/client/ssh.py")
    with powered_off_cluster(
        [current_docker()] * 3,
        has_registry=True,
        has_disks=True,
        is_on_disk=is_on_disk,
        has_workstation=has_workstation,
    ) as cluster:
        if commit and has_workstation:
            cluster.workstation.install(export_commit(commit))
        cluster.provision(cluster.hosts, export_commit(commit) if commit else None)
        for host in cluster.hosts:
            install_wall_clock(host)
        cluster.form()
        cluster.create_recovery_key()
        yield cluster


def has_replication(commit):
    """Return whether `commit`, or else the working tree, can replicate Postgres."""
    return _has_package(commit, "consensus/postgres")


def has_failover(commit):
    """Return whether the volumes of a project can fail over in `commit`, or else in the working tree."""
    return _has_package(commit, "consensus/failover")


def has_checked_restores(commit):
    """Return whether a restore brings back removed services in `commit`, or else in the working tree."""
    paths = ("consensus/state/queries/restores", "consensus/state/former_services.py")  # the latter up to 0.6.0
    return any(_has_package(commit, path) for path in paths)


def has_updates(commit):
    """Return whether `commit`, or else the working tree, can rehearse a deploy."""
    return _has_package(commit, "node/services/updates")


def episodes_for(seed, commit, only):
    """Return the episodes of a seed, without those that `commit` cannot play."""
    return episodes(
        seed,
        has_replication=has_replication(commit),
        has_failover=has_failover(commit),
        has_restores=has_checked_restores(commit),
        has_updates=has_updates(commit),
        only=only,
    )


def _has_package(commit, path):
    command = ["git", "-C", ROOT, "ls-tree", commit, path]
    return not commit or bool(subprocess.run(command, capture_output=True, check=True).stdout)


class Run:
    """One seed on one cluster. Entering it starts the checks; `start` deploys the workload."""

    def __init__(self, cluster, seed, commit="", echo=None, *, only=""):
        self.played = 0
        self._cluster, self._seed, self._commit = cluster, seed, commit
        self._only = only
        replicates = has_replication(commit)
        self._episodes = episodes_for(seed, commit, only)
        self._tag = secrets.token_hex(4)
        history = self._history = History(echo)
        self._workload = Workload(
            cluster.registry, self._tag, (cluster.client.address, REPORT_PORT), has_replication=replicates
        )
        self._responses, self._rows, self._health = Responses(self._workload, history), Rows(history), Health(history)
        self._job_runs = JobRuns(history)
        self._moves = Moves(history)
        self._uploads = Uploads(cluster, history) if has_failover(commit) else None
        holds_packets = _has_package(commit, "node/network/packet_hold")
        holds_streams = holds_packets or _has_package(commit, "node/proxy/held_output.py")
        self._streams = Streams(cluster, history) if only in {PRESS, UPDATES} and holds_streams else None
        self._announcements = Announcements(cluster, history, self._wait) if only == PRESS and holds_packets else None
        self._traffic = Traffic(cluster, self._judge)
        self._faults = Faults(cluster, history, self._announce_rollback)
        self._operator = Operator(cluster, self._workload, self._rows, self._job_runs, history)
        self._going_back = GoingBack(cluster, self._uploads, self._operator, history, self._wait)
        self._updates = Updates(cluster, self._uploads, self._operator, self._going_back, history, self._wait)
        self._unsettled = ""
        self._stopping = threading.Event()
        self._threads = []

    def __enter__(self):
        self._repeat(0, self._traffic.receive_report)
        self._repeat(0.5, check_one_server_per_volume, self._tag, self._history)
        for host in self._cluster.hosts:
            self._repeat(1, self._traffic.request_domains, host)
            self._repeat(2, self._observe, host)
        return self

    def __exit__(self, *_):
        self._faults.end_slowness()
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        self._traffic.close()
        if self._uploads:
            self._uploads.stop_visitors()
        if self._streams:
            self._streams.stop()
        if self._announcements:
            self._announcements.stop()

    def start(self):
        with self._reporting():
            for host in self._cluster.hosts:  # so that each has the layer that a recompressed image repeats
                host.docker("pull", "python:3.11-slim")
            if self._streams:
                self._streams.add_to(self._uploads.site)
            if self._announcements:
                self._announcements.add_to(self._uploads.site)
            if self._uploads:
                self._uploads.deploy()
                self._uploads.start_visitors()
            if self._announcements:
                self._announcements.start()
            self._converge()
            if self._streams:
                self._streams.start()

    def move_owner_to_leader(self):
        hosts = self._cluster.hosts
        distance = (hosts.index(self._cluster.leader()) - hosts.index(self._operator.homes[PRESS])) % len(hosts)
        if distance:
            self.play_episode(Episode((Step("switch_over", PRESS, host=distance),), hold_s=0))

    def move_primary_to_owner(self):
        homes = self._operator.homes
        if homes[REPLICATED] is not homes[PRESS]:
            self._cluster.orca("switchover", self._workload.services[REPLICATED].id, "--to", homes[PRESS].name)
            self._converge()

    @contextlib.contextmanager
    def on_slow_disks(self):
        """Give every host the disk of a cheap virtual server."""
        with contextlib.ExitStack() as limits:
            for host in self._cluster.hosts:
                limits.enter_context(slow_disk(host, CHEAP_DISK_BYTES_PER_S))
            yield

    def dump(self):
        """Write a file that takes each slow disk longer than a stall or a hold may last. Nothing may move or fail."""
        site = self._uploads.site
        epoch = failover_view(site)["epoch"]
        self._moves.begin_episode(0)
        with self._reporting():
            with self.on_slow_disks(), mock.patch.object(site, "timeout_s", WAIT_S):
                site.execute("db", "head -c 200M /dev/urandom > /var/lib/mysql/dump")
                response, is_acknowledged = self._uploads.write(self._operator.homes[PRESS], "behind-the-dump")
                assert is_acknowledged, response
            site.execute("db", "rm /var/lib/mysql/dump")
            self._converge()
            assert failover_view(site)["epoch"] == epoch

    def stay_busy(self, ends_at):
        """Add heavy writes to the traffic until that time, without any fault. Nothing may change its owner."""
        site = self._uploads.site
        database = self._workload.services[REPLICATED].id

        def epochs():
            return failover_view(site)["epoch"], self._cluster.service(database)["postgres"]["epoch"]

        before = epochs()
        with self._reporting():
            while time.monotonic() < ends_at:
                site.execute("db", "head -c 50M /dev/urandom > /var/lib/mysql/ballast")
                self._cluster.database(database).sql(BALLAST)
                self._history.check()
                assert epochs() == before, "a healthy owner or primary was replaced"
            self._converge()

    def play_episode(self, episode=None):
        episode = episode or next(self._episodes)
        self.played += 1
        with self._reporting():
            if self._announcements and self.played > 1:
                self._announcements.toggle_relays()
            self._history.note(f"episode {self.played}: {'; '.join(map(str, episode.steps))}")
            self._moves.begin_episode(sum(step.kind in MOVING for step in episode.steps))
            self._play(episode.steps)
            ends_at = time.monotonic() + (episode.hold_s if self._faults.affected else 2)
            self._wait(lambda: time.monotonic() > ends_at, "the faults have lasted")
            self._history.note("the faults stop")
            self._faults.heal()
            self._converge()

    def summary(self):
        rows = sum(map(len, self._rows.acknowledged.values()))
        writes = f"{rows} acknowledged rows" + (f" and {self._uploads.count} uploads" if self._uploads else "")
        if self._streams:
            writes += f", {self._streams.count} writes over WebSockets and TCP"
        if self._announcements:
            writes += f", {self._announcements.count} announced numbers"
        return f"seed {self._seed}: {self.played} episodes, {self._responses.count} responses, {writes}"

    def _play(self, steps):
        operator = self._operator
        targets = {operator.host_of(one) for one in steps if one.kind in FAULT_KINDS}
        hosts = [one for one in self._cluster.hosts if one not in targets]
        operator.host = hosts[self.played % len(hosts)]
        for step in steps:
            self._history.check()
            self._going_back.has_faults = bool(self._faults.affected or step.delay_s)
            if step.delay_s:
                # The fault stays on this thread: a host that another thread boots would not outlive that thread.
                with ThreadPoolExecutor(1) as pool:
                    action = pool.submit(self._perform, steps[-1])
                    pause(step.delay_s)
                    self._faults.inject(operator.host_of(step), step)
                    action.result()
                return
            if step.kind in SLOWNESSES:
                self._outlast_trial()
            if step.kind in FAULT_KINDS:
                self._faults.inject(operator.host_of(step), step)
            elif step.kind in EXPECTATIONS:
                self._history.note(f"expect: {step}")
                getattr(self, f"_{step.kind}")(self._workload.subject(step.subject))
            else:
                self._perform(step)

    def _outlast_trial(self):
        """A stall right after a move would show that moving does not help, and so rightly not move the project."""
        ends_at = self._moves.last_at + TRIAL_MS / 1000
        self._wait(lambda: time.monotonic() > ends_at, "the last move has proved itself")

    def _perform(self, step):
        if step.kind in UPDATING:
            self._updates.perform(step)
        elif step.kind in GOING_BACK:
            self._going_back.perform(step)
        else:
            self._operator.perform(step)

    def _announce_rollback(self, host, since, until):
        """A database without standbys loses what its disk does. The replicated one is not excused."""
        for role in DATABASES:
            if self._operator.homes[role] is host:
                self._rows.announce_loss(role, since, until)

    def _resumes(self, _):
        """After the fault of one host, both others must get writes acknowledged in time, and without a command."""
        (sick,) = self._faults.affected
        hosts = [host for host in self._cluster.hosts if host is not sick]
        struck_at = self._faults.struck_at
        within_s = RESUMES_S if set(SLOWNESSES).isdisjoint(self._faults.kinds) else SLOW_RESUMES_S
        self._wait(lambda: time.time() > struck_at + SHOWS_WITHIN_S, "the fault has shown")
        uploads = {host.name: [] for host in hosts if self._uploads}
        waited_for = ["nothing"]

        def has_resumed():
            rows = self._rows.acknowledged[REPLICATED]
            writers = {row.host for row in rows if row.sent_at > struck_at + SHOWS_WITHIN_S}
            missing = [f"{REPLICATED} on {host.name}" for host in hosts if host.name not in writers]
            # New visitors keep arriving, because a request that went to the sick host may wait for long.
            for host in hosts if self._uploads else ():
                if not any(upload.is_set() for upload in uploads[host.name]):
                    missing.append(f"{PRESS} on {host.name}")
                    if len(uploads[host.name]) * VISITOR_EVERY_S <= time.time() - struck_at - SHOWS_WITHIN_S:
                        uploads[host.name].append(start_write(self._uploads.site, host))
            waited_for[:] = missing or waited_for
            if missing and time.time() > struck_at + within_s:
                self._history.violate(f"no writes {within_s} s after the fault of {sick.name}: {', '.join(missing)}")
            return not missing

        self._wait(has_resumed, "writes resume")
        self._history.note(f"writes succeed {time.time() - struck_at:.0f} s after the fault, last {waited_for[0]}")
        if self._uploads and sick not in self._faults.helpless and self._uploads.owner_seen_by(hosts[0]) is not sick:
            self._wait(lambda: not processes_named(sick, "mariadbd"), f"{sick.name} has stopped its copy of {PRESS}")

    def _fails_over(self, service):
        hosts = [one for one in self._cluster.hosts if one not in self._faults.affected]
        self._wait(
            lambda: sum(len(one.container_ids(service.id)) for one in hosts) >= service.replicas,
            f"the other hosts run every replica of {service.name}",
        )
        self._wait_for_responses(service, "that has no fault", hosts=hosts)

    def _keeps_routing(self, service):
        self._wait(
            lambda: all(
                one.release == service.release for one in self._wait_for_responses(service, "during the fault")
            ),
            f"every host reaches the new release of {service.name} during the fault",
        )

    def _spreads_again(self, service):
        self._faults.heal()
        self._wait(
            lambda: all(len(one.container_ids(service.id)) == 1 for one in self._cluster.hosts),
            f"each host runs one replica of {service.name} again",
        )

    def _accepts_writes(self, service):
        """Later steps count their hosts from the new primary."""
        hosts = [one for one in self._cluster.hosts if one not in self._faults.affected]
        self._wait_for_responses(service, "that has no fault, without a command", hosts=hosts)
        view = self._wait(lambda: hosts[0].get(f"/v1/services/{service.id}"), "a node names the primary")
        group = view["service"]["postgres"]
        (name,) = (one["node_name"] for one in group["members"] if one["node"] == group["primary"])
        self._operator.homes[service.role] = next(one for one in self._cluster.hosts if one.name == name)
        self._history.note(f"{service.name} accepts writes on {name}")

    def _replaces_primary(self, service):
        former = self._operator.homes[service.role]

        def is_replaced():
            group = self._cluster.others(former)[0].get(f"/v1/services/{service.id}")["service"]["postgres"]
            return any(one["node"] == group["primary"] and one["node_name"] != former.name for one in group["members"])

        self._wait(is_replaced, f"a standby of {service.name} takes over from {former.name}")

    def _rejoins(self, service):
        self._faults.heal()
        self._accepts_writes(service)

    def _accepts_uploads(self, _):
        """Later steps count their hosts from the new owner."""
        hosts = [one for one in self._cluster.hosts if one not in self._faults.affected]
        self._wait(lambda: self._uploads.is_accepted_through(hosts), f"{PRESS} accepts uploads without a command")
        owner = self._operator.homes[PRESS] = self._uploads.owner_seen_by(hosts[0])
        self._history.note(f"{PRESS} accepts uploads on {owner.name}")

    def _check_uploads(self):
        self._operator.homes[PRESS] = self._wait(self._uploads.protected_owner, f"{PRESS} has two standbys")
        hosts = self._cluster.hosts
        self._wait(lambda: self._uploads.is_accepted_through(hosts), f"{PRESS} accepts uploads on every host")
        self._uploads.check()
        if self._streams:
            self._streams.check()
        if self._announcements:
            self._announcements.check()
        digests = self._wait(self._uploads.digests, f"every host has the same snapshot of {PRESS}")
        if len(set(digests.values())) > 1:
            self._history.violate(f"damaged copy: the hosts have different contents in one snapshot: {digests}")

    def _streaming_primary(self):
        """Return the one primary, once Postgres itself says that both standbys stream and can confirm commits."""
        streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state <> 'async'"
        psql = ("psql", "-U", "postgres", "-Atc", f"SELECT pg_is_in_recovery(), ({streaming})")
        replicas = self._cluster.replicas(self._workload.services[REPLICATED].id)
        roles = [one.host.run("docker", "exec", one.container["Id"], *psql).out.strip() for one in replicas]
        return sorted(roles) == ["f|2", "t|0", "t|0"] and replicas[roles.index("f|2")]

    def _converge(self):
        for service in self._operator.failed_deploys:
            if not service.is_removed:
                self._wait_for_responses(service, "after its failed deploy")
        self._operator.finish(lambda attempt, description: self._wait(attempt, description, interval_s=2))
        services = self._workload.services.values()
        try:
            replicas = self._wait(self._settled_replicas, "every node reports the services of the files as healthy")
        except AssertionError as error:
            error.add_note(self._unsettled)
            raise
        since = time.time()
        for service in services:
            self._operator.homes[service.role] = replicas[service.id][0].host
            for outcome in self._wait_for_responses(service, "although it is healthy", since):
                if outcome.release != service.release:
                    self._history.violate(
                        f"wrong revision: {service.name} runs {outcome.release}, not {service.release}"
                    )
        for role in DATABASES:
            (replica,) = replicas[self._workload.services[role].id]
            self._rows.check(role, lambda replica=replica: replica.sql("SELECT id FROM rows"))
        if REPLICATED in self._workload.services:
            primary = self._wait(self._streaming_primary, "both standbys stream from one primary")
            self._operator.homes[REPLICATED] = primary.host
            self._rows.check(REPLICATED, lambda: primary.sql("SELECT id FROM rows"))
        if self._uploads:
            self._check_uploads()
        self._history.check()
        self._history.note(f"converged: {', '.join(f'{k} on {v.name}' for k, v in self._operator.homes.items())}")

    def _settled_replicas(self):
        """Return the containers of each service, once they are what every node reports and the files ask for."""
        wanted = {one.id: one.replicas for one in self._workload.services.values()}
        wanted |= {f"{PRESS}/{self._uploads.release.web}": 1, f"{PRESS}/db": 1} if self._uploads else {}
        if self._streams:
            wanted |= {f"{PRESS}/{name}": 1 for name in self._streams.names}
        if self._announcements:
            wanted |= self._announcements.replicas
        for host in self._cluster.hosts:
            views = [one for one in host.get("/v1/services").get("services", ()) if one["id"] not in {CLIENT, SEED_JOB}]
            if {one["id"]: one["replicas"] for one in views} != wanted:
                return self._is_unsettled(f"{host.name} reports {views}")
            # The crash-loop alert counts past restarts, so it rightly outlasts a few crashes in a row. It may have been
            # merged into the alert of an incident.
            alerts = host.get("/v1/alerts").get("alerts", ()) if any(one.get("degraded") for one in views) else ()
            firing = [alert for alert in alerts if alert["state"] == "firing"]
            names = {name for alert in firing for name in (alert["id"], *alert.get("stands_for", ()))}
            for one in views:
                is_excused = f"crash-loop:{one['id']}" in names or one["id"] in ERRING_SERVICES
                if not is_healthy(one | {"degraded": False} if is_excused else one):
                    return self._is_unsettled(f"{host.name} reports {one} and the alerts {alerts}")
        volumes = self._cluster.hosts[0].get("/v1/volumes").get("volumes", ())
        if any((one.get("move") or {}).get("phase", "done") not in {"done", "failed"} for one in volumes):
            return self._is_unsettled(f"a volume is being moved: {volumes}")
        found = {}
        for replica in self._cluster.replicas():
            found.setdefault(replica.container["Config"]["Labels"]["orca.service"], []).append(replica)
        running = {service: [one.host.name for one in replicas] for service, replicas in found.items()}
        expected = {service: count for service, count in wanted.items() if count} | {CLIENT: 3}
        is_exact = {service: len(hosts) for service, hosts in running.items()} == expected
        return found if is_exact else self._is_unsettled(f"the engines run {running}")

    def _is_unsettled(self, reason):
        self._unsettled = reason

    def _wait_for_responses(self, service, when, since=None, hosts=None):
        """Return a response to a new request from each host over each protocol."""
        since, hosts = since or time.time(), hosts or self._cluster.hosts
        keys = [(host.name, service.name, via) for host in hosts for via in protocols_of(service.role)]
        # A drain also stops the host's client.
        keys = [key for key in keys if key[0] not in self._operator.drained or key[2] == "ingress"]

        def responses():
            outcomes = [self._traffic.latest.get(key) for key in keys]
            return all(one and one.sent_at > since and not one.error for one in outcomes) and outcomes

        try:
            return self._wait(responses, f"{service.name} responds on every host {when}")
        except AssertionError as error:
            error.add_note("\n".join(str(self._traffic.latest.get(key, f"no request: {key}")) for key in keys))
            raise

    def _wait(self, condition, description, interval_s=0.5):
        ends_at = time.monotonic() + WAIT_S
        while True:
            self._history.check()
            self._faults.maintain()
            if result := condition():
                return result
            if time.monotonic() > ends_at:
                self._history.violate(f"no convergence within {WAIT_S} s: {description}")
            pause(interval_s)

    def _judge(self, outcome):
        for check in (self._job_runs,) if outcome.via == "job" else (self._responses, self._rows, self._health):
            check.judge(outcome)

    def _observe(self, host):
        reply = {}
        with contextlib.suppress(OSError):
            reply = {} if host in self._faults.affected else host.ask("/v1/services")
        self._moves.observe(reply.get("failover", ()))
        views = reply.get("services", ())
        # The plain databases have no health check, so nothing can show that their running process is stuck.
        unchecked = {role for role in DATABASES if self._operator.homes.get(role) in self._faults.hung}
        self._health.observe(host.name, [view for view in views if role_of(view["name"]) not in unchecked])

    def _repeat(self, interval_s, function, *arguments):
        def loop():
            try:
                while not self._stopping.wait(interval_s):
                    function(*arguments)
            except Exception:  # noqa: BLE001 - a check that has stopped must not pass
                self._history.violate(f"a check crashed: {traceback.format_exc()}")

        self._threads.append(threading.Thread(target=loop))
        self._threads[-1].start()

    @contextlib.contextmanager
    def _reporting(self):
        try:
            yield
        except Exception as error:
            commit = f" --commit {self._commit}" if self._commit else ""
            replay = f"python -m tests.system.chaos --seed {self._seed} --episodes {self.played}{commit}"
            aims = {REPLICATED: " --postgres", PRESS: " --failover", RESTORES: " --restores", UPDATES: " --updates"}
            replay += aims.get(self._only, "")
            error.add_note("\n".join((f"history of seed {self._seed}:", *self._history.lines, f"replay: {replay}")))
            raise
