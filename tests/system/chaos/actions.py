"""What an operator does. Each action is a method that takes the service and the step.

A command may fail or time out during a fault, and may still take effect later. An action therefore leaves *follow-ups*,
which `finish` repeats after the faults have stopped until they succeed. Without them, Orca must converge by itself.
"""

import contextlib
import itertools
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from tests.support.hosts.cluster import wait_for
from tests.support.waiting import pause
from tests.system.chaos.workload import PRESS, SEED_JOB

TIMEOUT = ("--timeout", "20s")
PATIENT = ("--timeout", "90s")


class Operator:
    """Sends commands to the node on `host`, from its terminal.

    `homes` has the host of each service at the start of the episode. `failed_deploys` are the services whose
    old revision has to keep serving.
    """

    def __init__(self, cluster, workload, rows, job_runs, history):
        self.host = cluster.hosts[0]
        self.homes = {}
        self.failed_deploys = []
        self.drained = set()
        self._cluster = cluster
        self._workload = workload
        self._rows = rows
        self._job_runs = job_runs
        self._history = history
        self._numbers = itertools.count(1)
        self._follow_ups = []
        self._unsettled = {"shop", "blog"}
        self._without_data = set()

    def host_of(self, step):
        hosts = self._cluster.hosts
        return hosts[(hosts.index(self.homes[step.subject]) + step.host) % len(hosts)]

    def perform(self, step):
        service = self._workload.subject(step.subject)
        if service.role in self._without_data or (service.is_removed and step.kind != "deploy"):
            self._history.note(f"skipped, because {service.name} is out of service: {step}")
            return
        self._history.note(f"action: {step}")
        getattr(self, step.kind)(service, step)

    def follow_up(self, function):
        """Have `finish` call a function until it returns true."""
        self._follow_ups.append(function)

    def finish(self, retry):
        """Complete what was interrupted. `retry` calls a function until it returns true."""
        self.failed_deploys.clear()
        self.drained.clear()
        while self._follow_ups:
            retry(self._follow_ups.pop(0), "the operator completes an interrupted action")
        self._without_data.clear()
        for service in self._workload.services.values():
            service.is_removed = False
        for project in sorted(self._unsettled, reverse=True):
            retry(lambda project=project: self._deploy_project(project, PATIENT), f"{project} deploys")
        self._unsettled.clear()

    # Services

    def deploy(self, service, step):
        part = step.variant.split()[-1]
        value = f"{next(self._numbers)}{'-recompressed' if part == 'image' and step.variant != part else ''}"
        service.release, service.is_removed = service.release._replace(**{part: value}), False
        service.declared.add(service.release)
        if self._deploy([service], *TIMEOUT):
            self._note_revision(service)
        else:
            self._unsettled.add(service.project)

    def failed_deploy(self, service, step):
        self._unsettled.add(service.project)
        broken = replace(service, release=service.release._replace(**{step.variant: "broken"}))
        if self._deploy([broken], *TIMEOUT):
            self._history.violate(f"false success: a release of {service.name} that cannot start was deployed")
        self.failed_deploys.append(service)

    def failed_migration(self, service, _):
        """The release is not declared, so any response from it fails the run."""
        self._unsettled.add(service.project)
        unmigrated = replace(
            service, release=service.release._replace(env="unmigrated"), declared=set(), migration="exit 1"
        )
        if self._deploy([unmigrated], *TIMEOUT):
            self._history.violate(f"false success: {service.name} was deployed although its migration failed")
        self.failed_deploys.append(service)

    def overlapping_deploys(self, service, step):
        """Hold one deploy in its build until a later one has ended."""
        gate, host = f"gate-{secrets.token_hex(4)}", self.host_of(step)
        wait = f"until test -e /{gate}; do sleep 0.2; done"
        older = replace(service, release=service.release._replace(env="overtaken"), declared=set(), build_step=wait)
        with ThreadPoolExecutor(1) as pool:
            slow = pool.submit(
                self.orca, "deploy", self._workload.write_files(host.terminal, [older]), *PATIENT, host=host
            )
            root = wait_for(lambda: slow.done() or _root_of_process(wait), "the older deploy is building")
            assert not slow.done(), "the older deploy ended before its build"
            try:
                self.deploy(service, step)
            finally:
                (root / gate).touch()
            if slow.result():
                self._history.violate(f"false success: a deploy of {service.name} succeeded after a later one")

    def seed_job(self, service, _):
        """Complete a one-shot on the host of `service`. Cordons put it there, so that it could run elsewhere later."""
        others, runs = self._cluster.others(self.homes[service.role]), len(self._job_runs.hosts)
        if runs:
            assert self.orca("rm", "--yes", SEED_JOB, *PATIENT)
        assert all(self.orca("cordon", one.name) for one in others)
        assert self.orca("deploy", self._workload.write_seed_job(self.host.terminal, runs + 1), *PATIENT)

        def is_completed(host):
            found = host.get(f"/v1/allocations?service={SEED_JOB}").get("allocations", ())
            return len(self._job_runs.hosts) > runs and any(one["phase"] == "completed" for one in found)

        wait_for(lambda: all(map(is_completed, self._cluster.hosts)), "the seed job has completed")
        assert all(self.orca("uncordon", one.name) for one in others)

    def grow_log(self, *_):
        """Make changes until a node with a full disk has used up the space that its Raft log had reserved."""

        def is_rejected():
            for host in self._cluster.hosts:  # a node frees space when its disk is full
                host.disk.refill()
            self.host.orca("secrets", "set", "ballast", stdin=secrets.token_hex(30_000))
            nodes = self.host.get("/v1/status").get("nodes", ())
            return any(not one["facts"]["accepts_work"] for one in nodes)

        wait_for(is_rejected, "a node reports that it cannot store changes")

    def rename(self, service, step):
        if step.variant == "without --prune":
            self._unsettled.add(service.project)
            self._deploy([replace(service, name=service.other_name)], *TIMEOUT)
            return
        service.name = service.other_name
        service.revisions.clear()
        if not self._deploy_project(service.project, TIMEOUT):
            self._unsettled.add(service.project)

    def remove(self, service, _):
        self._unsettled.add(service.project)
        service.is_removed = True
        service.revisions.clear()
        self.orca("rm", "--yes", service.id, *TIMEOUT)

    def roll_back(self, service, step):
        if not self._rollback_targets(service):
            self.deploy(service, step)
        if targets := self._rollback_targets(service):
            service.release, service.replicas = service.revisions[targets[-1]]
            if not self.orca("rollback", service.id, "--to", str(targets[-1]), *TIMEOUT):
                self._unsettled.add(service.project)
            else:  # whether a rollback also restores the number of replicas is not under test
                service.replicas = self._view(service).get("replicas", service.replicas)

    def restart(self, service, _):
        if not self.orca("restart", service.id, *TIMEOUT):
            self._unsettled.add(service.project)

    def scale(self, service, step):
        service.replicas = int(step.variant)
        if not self.orca("scale", f"{service.id}={step.variant}", *TIMEOUT):
            self._repeat_later("scale", f"{service.id}={step.variant}", "--detach", unless_removed=service)
            self._unsettled.add(service.project)

    def crash(self, service, _):
        for host in self._cluster.live:
            try:
                containers = host.container_ids(service.id)
            except OSError:  # a fault has stopped or frozen the engine
                self._history.note(f"  the engine on {host.name} does not respond")
                continue
            for container in containers:
                self._docker(host, "kill", container)

    def drain(self, service, step):
        name = self.homes[service.role].name
        self.drained.add(name)
        self._repeat_later("undrain", name)
        self.orca("drain", name, *filter(None, [step.variant]), "--timeout", "20s" if step.variant else "8s")

    def stop_and_start(self, service, _):
        self._stop(service)
        self.orca("start", service.id, *TIMEOUT)

    # The replicated database, and the project that fails over

    def switch_over(self, service, step):
        words = ("switchover", PRESS if service.role == PRESS else service.id, "--to", self.host_of(step).name)
        self._report(self.host, "orca", words, self.host.terminal.run("timeout", "30", "orca", *words))

    def prune_member(self, service, step):
        """Have Docker delete one member's volume. No command restores it."""
        host, name = self.host_of(step), f"orca-shop-{service.role}-data"
        if step.variant != "running":
            assert self._stop(service)
        delete = f"docker ps -aq --filter volume={name} | xargs -r docker rm -f; docker volume rm {name}"
        wait_for(lambda: host.run("sh", "-c", delete).code == 0, f"{host.name} has lost the volume")
        if step.variant.endswith("recreated"):
            self._docker(host, "run", "--rm", "--network=none", "-v", f"{name}:/data", "postgres:15", "true")
        if step.variant != "running":
            self.orca("start", service.id, *TIMEOUT)

    # Volumes

    def move(self, service, step):
        self.orca("volume", "move", service.volume, "--to", self.host_of(step).name, *TIMEOUT)

    def standby(self, service, step):
        """Return whether the volume has a standby with everything that was written before this call."""
        volume, began_at = self._volume(service), time.time()
        owners = [one["node_name"] for one in volume.get("locations", ())]
        target = next(one.name for one in (self.host_of(step), *self._cluster.hosts) if one.name not in owners)
        options = () if volume.get("standby") else ("--to", target, "--every", "1h")
        if not self.orca("volume", "standby", service.volume, *options, *TIMEOUT):
            return False
        if (self._volume(service).get("standby") or {}).get("data_at_ms", began_at * 1000) < began_at * 1000:
            self._history.violate(f"false success: the standby of {service.role} was not refreshed")
        return True

    def promote(self, service, _):
        """Follows a power cut. The old server has acknowledged nothing since, so no later row is excused."""
        cut_at = time.time()

        def note_announcement():
            move = self._volume(service).get("move") or {}
            if move.get("is_promotion") and move["started_at_ms"] > cut_at * 1000 and move.get("data_at_ms"):
                self._rows.announce_loss(service.role, move["data_at_ms"] / 1000, cut_at)
            return move.get("phase", "done") in {"done", "failed"}

        self._cluster.wait_for_members()
        self.orca("volume", "promote", service.volume, *TIMEOUT)
        self._follow_ups.append(note_announcement)

    def prune(self, service, step):
        """Stop a database, copy it, and have Docker delete its volume. Orca must wait for the copy."""
        uses_standby = step.variant.startswith("standby")
        if not self._stop(service) or not (self.standby(service, step) if uses_standby else self._back_up(service)):
            return
        owners = [one["node_name"] for one in self._volume(service).get("locations", ())]
        owner = next((one for one in self._cluster.live if [one.name] == owners), None)
        name = f"orca-shop-{service.role}-data"
        if owner is None or not self._docker(owner, "system", "prune", "--force"):
            return
        self._docker(owner, "volume", "rm", name)
        if step.variant.endswith("recreated"):
            self._docker(owner, "run", "--rm", "--network=none", "-v", f"{name}:/data", "postgres:15", "true")
        if uses_standby:
            self.orca("volume", "standby", service.volume, "--timeout", "10s")
        self.orca("start", service.id, "--timeout", "8s")
        self._without_data.add(service.role)
        host = self.host

        def recover():
            # A fault may have kept Docker from deleting the volume, and only its own files can tell.
            if (owner.directory / "docker/volumes" / name / "_data/PG_VERSION").exists():
                return True
            if uses_standby:
                move = self._volume(service).get("move") or {}
                is_promoted = move.get("is_promotion") and move["source"] == owner.name and move["phase"] == "done"
                is_elsewhere = owner.name not in [one["node_name"] for one in self._volume(service)["locations"]]
                return (is_promoted and is_elsewhere) or self.orca("volume", "promote", service.volume, *PATIENT)
            return self.orca("backup", "restore", self._backup_of(service), "--on", owner.name, host=host)

        self._follow_ups.insert(0, recover)

    def restore(self, service, _):
        """Back up a database, let it take more rows, and go back to the backup."""
        if not self._stop(service) or not self._back_up(service):
            return
        backed_up_at, host = time.time(), self.host
        if self.orca("start", service.id, *TIMEOUT):
            pause(2)

        def go_back():
            if not self.orca("stop", service.id, *TIMEOUT):
                return False
            self._rows.announce_loss(service.role, backed_up_at, time.time())
            return self.orca("backup", "restore", self._backup_of(service), "--overwrite", host=host)

        if go_back():
            self.orca("start", service.id, *TIMEOUT)
        else:
            self._without_data.add(service.role)
            self._follow_ups.insert(0, go_back)

    # Commands

    def _stop(self, service):
        self._repeat_later("start", None, "--detach", unless_removed=service)
        return self.orca("stop", service.id, *TIMEOUT)

    def _back_up(self, service):
        self.host.terminal.path(self._backup_of(service)).unlink(missing_ok=True)
        return self.orca("backup", "volume", service.volume, self._backup_of(service))

    @staticmethod
    def _backup_of(service):
        return f"/tmp/{service.role}.age"

    def _repeat_later(self, *words, unless_removed=None):
        """Queue a command. It is dropped if the service is removed or renamed meanwhile."""
        service, name = unless_removed, unless_removed and unless_removed.name
        words = [service.id if word is None else word for word in words]
        self._follow_ups.append(lambda: (service and (service.is_removed or service.name != name)) or self.orca(*words))

    def _rollback_targets(self, service):
        retained = self._view(service).get("earlier_revisions", ())
        return sorted(
            one for one, (release, _) in service.revisions.items() if release != service.release and one in retained
        )

    def _deploy_project(self, project, timeout):
        services = self._workload.of_project(project)
        is_done = self._deploy(services, "--prune", *timeout, has_client=project == "shop")
        for service in services if is_done else ():
            self._note_revision(service)
        return is_done

    def _deploy(self, services, *options, has_client=False):
        return self.orca(
            "deploy", self._workload.write_files(self.host.terminal, services, has_client=has_client), *options
        )

    def _note_revision(self, service):
        if view := self._view(service):
            service.revisions[view["revision"]] = (service.release, service.replicas)

    def _view(self, service):
        return self.host.get(f"/v1/services/{service.id}").get("service", {})

    def _volume(self, service):
        return next(iter(self.host.get(f"/v1/volumes?volume={service.volume}").get("volumes", ())), {})

    def _docker(self, host, *words):
        return self._report(host, "docker", words, host.run("timeout", "20", "docker", *words))

    def orca(self, *words, host=None, stdin=""):
        """Run a command, note its result, and return whether it succeeded."""
        self._history.check()
        host = host or self.host
        return self._report(host, "orca", words, host.terminal.orca(*words, stdin=stdin))

    def _report(self, host, program, words, done):
        ending = " | ".join(line.strip() for line in (done.out + done.err).strip().splitlines()[-3:])
        result = f"exit code {done.code}: {ending[:400]}" if done.code else "ok"
        self._history.note(f"  {host.name}$ {program} {' '.join(words)}: {result}")
        if program == "orca" and "No such option" in done.err:
            self._history.violate(f"the test is wrong: {done.err}")
        return done.code == 0


def _root_of_process(argument):
    """Return the root directory of a process with that argument, on any host."""
    for process in sorted(Path("/proc").glob("[0-9]*"), key=lambda one: int(one.name)):
        with contextlib.suppress(OSError):
            if argument.encode() in (process / "cmdline").read_bytes().split(b"\0"):
                return process / "root"
    return None
