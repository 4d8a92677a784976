"""Hosts as one Orca cluster, the operator's workstation, and a network namespace for clients and the registry."""

import contextlib
import signal
import socket
from dataclasses import dataclass

from tests.support import failure_logs
from tests.support.hosts.disk import Disk
from tests.support.hosts.host import WAIT_S, Host
from tests.support.hosts.image_layers import image_layers
from tests.support.hosts.network import Namespace, entered, namespaces
from tests.support.hosts.registry import Registry, running_registry
from tests.support.hosts.releases import working_tree
from tests.support.hosts.workstation import running_workstation
from tests.support.http_client import request
from tests.support.scratch import scratch_directory
from tests.support.waiting import pause, until

DESCRIBE_CONTAINERS = """
for name in $(timeout 10 docker ps --format '{{.Names}}'); do
  echo "== $name"
  timeout 10 docker logs --timestamps --tail 15 "$name" 2>&1 | cut -c1-300
  timeout 10 docker top "$name" -L -o pid,stat,wchan:30,comm | awk '{print $2, $3, $4}' | sort | uniq -c
  nsenter --net="$(timeout 10 docker inspect -f '{{.NetworkSettings.SandboxKey}}' "$name")" ss -tan | head -n 20
done
"""


def wait_for(condition, description):
    """Poll slowly enough to leave the CPU to the hosts. For convergence only, never around a safety assertion."""
    return until(lambda: condition() or pause(0.2), description, WAIT_S)


def member_state(observer, host):
    """Return the state of `host`, such as "alive" or "failed", as `observer` reports it."""
    return next((one["state"] for one in observer.get("/v1/nodes").get("members", ()) if one["name"] == host.name), "")


@dataclass
class Replica:
    """A running container, as its host's Docker engine reports it."""

    host: Host
    container: dict

    @property
    def env(self):
        return dict(variable.split("=", 1) for variable in self.container["Config"]["Env"])

    def get(self, port, path):
        """Send a request to this replica, bypassing Orca."""
        address = next(iter(self.container["NetworkSettings"]["Networks"].values()))["IPAddress"]
        response = request(self.host.network, "GET", f"http://{address}:{port}{path}")
        assert response.status == 200, f"{self.container['Name']} on {self.host.name}: {response}"
        return response

    def connect(self, address, port):
        """Open a TCP connection from inside this container's network namespace."""
        # The container's process ID is that of its host's PID namespace, which only the host's own /proc knows.
        with entered(f"/proc/{self.host.init}/root/proc/{self.container['State']['Pid']}/ns/net"):
            return socket.create_connection((address, port), 60)

    def sql(self, statement):
        return self.host.docker("exec", self.container["Id"], "psql", "-U", "postgres", "-Atc", statement).split()


@dataclass
class Cluster:
    hosts: list[Host]
    client: Namespace
    registry: Registry | None
    workstation: Host | None = None

    @property
    def operator(self):
        """The machine on which commands are typed: the workstation, or without one the first live host."""
        return self.workstation or self.live[0]

    @property
    def live(self):
        """The hosts that have power."""
        return [host for host in self.hosts if host.init]

    def others(self, host):
        return [other for other in self.live if other is not host]

    def orca(self, *arguments):
        """Run a command that must succeed, as the operator."""
        return self.operator.orca(*arguments).good()

    def request(self, host, domain, path, method="GET", port=80):
        """Send a request from outside the cluster to the ingress of `host`, or to a published port."""
        return request(self.client, method, f"http://{host.address}:{port}{path}", headers={"host": domain})

    def provision(self, hosts, release=None):
        """Boot the hosts with nothing on their disks but `release`, by default the working tree."""
        for host in hosts:
            host.format_disk()
            if self.workstation:
                self.workstation.install_key(host)
            host.install(release or working_tree())
            host.boot()
        for host in hosts:
            host.wait_engine()

    def form(self, *options):
        """Run `orca up` on the first live host and `orca join` on the others."""
        first, *others = self.live
        first.spawn("up", *options)
        wait_for(lambda: first.get("/v1/status").get("leader"), "the first node leads")
        self.join(others)
        if self.workstation:
            self.workstation.use_cluster(self.live)

    def join(self, hosts):
        """Run `orca join` on booted hosts."""
        first = self.live[0]
        token = first.json("token", "create", "--uses", str(len(hosts)))["token"] if hosts else ""
        for host in hosts:
            host.spawn("join", first.address, token=token)
        self.wait_for_members()

    def power_on(self, *hosts):
        for host in hosts:
            host.boot()
        for host in hosts:
            host.wait_engine()
            host.spawn("up")
        self.wait_for_members()

    def stop_daemons(self):
        """Stop the daemons of all live hosts at once, so that none takes another for failed."""
        for host in self.live:
            host.send(signal.SIGTERM)
        for host in self.live:
            assert host.process.wait(WAIT_S) == 0, host.log[-4000:]

    def wait_for_members(self):
        """Wait until every live host sees exactly the live hosts, one of them as leader, and enough voters."""
        names = {host.name for host in self.live}

        def agrees(host):
            alive = {one["name"] for one in host.get("/v1/nodes").get("members", ()) if one["state"] == "alive"}
            roles = [one["role"] for one in host.get("/v1/quorum").get("members", ()) if one["name"] in names]
            return alive == names and "leader" in roles and (len(names) < 3 or roles.count("voter") == 2)

        wait_for(lambda: all(map(agrees, self.live)), f"{sorted(names)} form a cluster")

    def heal(self):
        """Undo every network fault, and start the daemons and engines that were killed or frozen."""
        for host in self.live:
            host.network.plug()
            host.network.unblock()
            if host.engine:
                host.thaw_engine()
            if host.has_ended:
                host.spawn("up")
        self.wait_for_members()

    def leader(self):
        """Wait until the live hosts agree on a leader, and return it."""

        def agreed():
            views = [host.get("/v1/quorum").get("members", ()) for host in self.live]
            names = {next((one["name"] for one in view if one["role"] == "leader"), "") for view in views}
            return next((host for host in self.live if names == {host.name}), None)

        return wait_for(agreed, "all hosts name the same leader")

    @contextlib.contextmanager
    def placing_on(self, host):
        """Steer new replicas to `host` without leaving a constraint in their spec."""
        for other in self.others(host):
            self.orca("cordon", other.name)
        yield
        for other in self.others(host):
            self.orca("uncordon", other.name)

    def service(self, service):
        return self.live[0].get(f"/v1/services/{service}").get("service", {})

    def replicas(self, service=""):
        return [Replica(host, container) for host in self.live for container in host.containers(service)]

    def ready_replicas(self, service):
        """Wait until Orca reports the service healthy and the engines run only those replicas, and return them."""

        def settled():
            view = self.service(service)
            if not view or view["rollout"]["state"] != "completed" or view["ready"] != view["replicas"]:
                return None
            ready = [one["id"] for one in view["allocations"] if one["is_ready"] and one["desired"] == "running"]
            replicas = self.replicas(service)
            running = {replica.container["Config"]["Labels"]["orca.allocation"] for replica in replicas}
            return replicas if len(replicas) == view["replicas"] and running <= set(ready) else None

        return wait_for(settled, f"{service} is healthy")

    def database(self, service):
        """Return the one ready replica of a database, or the primary of a replicated one."""
        replicas, group = self.ready_replicas(service), self.service(service).get("postgres")
        labels = [one.container["Config"]["Labels"] for one in replicas]
        pairs = zip(replicas, labels, strict=True)
        (replica,) = (one for one, own in pairs if not group or own["orca.node"] == group["primary"])
        return replica

    def container_starts(self):
        """Identify every running container, such that a replacement or a restart changes the result."""
        containers = [replica.container for replica in self.replicas()]
        return {(container["Id"], container["State"]["StartedAt"]) for container in containers}

    def assert_blocked(self, service):
        """Assert that the service waits for its lost data, with an alert, instead of starting empty."""

        def is_reported():
            assert not self.replicas(service), f"{service} started without its data"
            alerts = self.live[0].get("/v1/alerts").get("alerts", ())
            firing = [one["subject"] for one in alerts if (one["rule"], one["state"]) == ("volume-lost", "firing")]
            return self.service(service).get("blocked") and any(service in subject for subject in firing)

        wait_for(is_reported, f"{service} is blocked, with a volume-lost alert")
        assert not [one for one in self.service(service)["allocations"] if one["desired"] == "running"]

    def create_recovery_key(self):
        """Create the backup key and keep it in the operator's environment on every machine."""
        key = self.orca("backup", "key", "--new").out.strip()
        for host in (*self.hosts, self.operator):
            host.env = {**host.env, "ORCA_RECOVERY_KEY": key}

    def back_up(self, *arguments):
        """Run `orca backup ARGUMENTS FILE` and return the file's content."""
        self.orca("backup", *arguments, "/tmp/new.age")
        file = self.operator.path("/tmp/new.age")
        content = file.read_bytes()
        file.unlink()
        return content

    def restore_volume(self, backup, target):
        self.operator.path("/tmp/volume.age").write_bytes(backup)
        self.orca("backup", "restore", "/tmp/volume.age", "--on", target.name)

    def rebuild(self, backup, count):
        """Destroy every host, then restore the cluster backup onto `count` blank ones."""
        for host in self.live:
            host.cut_power()
        self.provision(self.hosts[:count])
        self.hosts[0].path("/tmp/cluster.age").write_bytes(backup)
        self.form("--restore", "/tmp/cluster.age")

    def logs(self):
        """Return the logs of all hosts by name."""
        return {name: text for host in self.hosts for name, text in host.logs().items()}

    def diagnostics(self):
        """Return what an operator would look at first, from one live host."""
        commands = ("status", "ps", "alerts", "events")
        return "\n".join(str(host.orca(command)) for host in self.live[:1] for command in commands)

    def container_diagnostics(self):
        """Return the last output, the threads and the connections of each container, which show why one hangs."""
        return "\n".join(str(host.run("sh", "-c", DESCRIBE_CONTAINERS)) for host in self.live)


@contextlib.contextmanager
def powered_off_cluster(
    engines, *, has_registry=False, has_disks=False, is_on_disk=False, kinds=None, has_workstation=False
):
    """Yield one host without files or power for each of `engines`, where None stands for a host without one.

    `kinds` has the class of each host. With `has_disks`, each has its own `Disk`. A workstation is running already,
    and has the working tree installed.
    """
    kinds = kinds or [Host] * len(engines)
    with contextlib.ExitStack() as stack:
        *networks, client, office = stack.enter_context(namespaces(len(engines) + 2))
        directory = stack.enter_context(scratch_directory(is_on_disk=is_on_disk))
        registry = stack.enter_context(running_registry(client, directory, image_layers())) if has_registry else None
        hosts = [
            kind(f"n{number}", network, directory / f"n{number}", engine, registry.url if registry else "")
            for number, (kind, network, engine) in enumerate(zip(kinds, networks, engines, strict=True), 1)
        ]
        for host in hosts:
            if has_disks:
                host.disk = stack.enter_context(Disk(host.directory).mounted())
            stack.callback(host.cut_power)
        cluster = Cluster(hosts, client, registry)
        if has_workstation:
            cluster.workstation = stack.enter_context(running_workstation(office, directory, hosts))
        with failure_logs.collecting(cluster.logs):
            yield cluster


@contextlib.contextmanager
def running_cluster(engines, *, size=None, release=None, configure=None, has_workstation=True, **settings):
    """Yield a cluster of the first `size` hosts, by default all. The others have no power.

    `configure` is called with each booted host before its daemon starts. `settings` go to `powered_off_cluster`.
    Benchmarks have no workstation, because its SSH logins would count in their times.
    """
    with powered_off_cluster(engines, has_workstation=has_workstation, **settings) as cluster:
        if has_workstation and release:
            cluster.workstation.install(release)
        cluster.provision(cluster.hosts[:size], release)
        for host in cluster.live if configure else ():
            configure(host)
        try:
            cluster.form()
        except AssertionError as error:
            error.add_note(failure_logs.tails(cluster.logs()))
            raise
        yield cluster
