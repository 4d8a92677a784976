"""Two servers, and a small host 40 ms away whose engine does not run."""

import contextlib
from pathlib import Path

from tests.support.apps.failover import (
    cut_power_after_last_writes,
    make_owner,
    measure_outage_s,
    set_failover,
    wait_for_protection,
)
from tests.support.apps.images import push_app_images
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.sites import Blog, Comments, Docs, for_each, visited
from tests.support.hosts.cluster import Cluster, wait_for
from tests.support.hosts.host import INSTALLATION
from tests.support.hosts.servers import Server, fresh_servers
from tests.support.hosts.slow_links import delayed_packets

INIT = ("init", "root@n1", "root@n2", "--witness", "root@n3", "--yes")
DOCKER_UNIT = "/etc/systemd/system/docker.service"
MEMORY_V1 = Path("/sys/fs/cgroup/memory")


class SmallServer(Server):
    """Everything on it shares 512 MiB. Docker is not started, as if it were not installed."""

    def format_disk(self):
        super().format_disk()
        self.path("/etc/systemd/system/multi-user.target.wants/docker.service").unlink()
        self.path(DOCKER_UNIT).rename(self.path(f"{DOCKER_UNIT}.off"))
        self.path(DOCKER_UNIT).symlink_to("/dev/null")  # this also hides the machine's unit

    def boot(self):
        super().boot()
        self._limit_memory(512 * 2**20)

    def wait_engine(self):
        wait_for(lambda: self.run("systemctl", "is-active", "multi-user.target").code == 0, f"{self.name} has booted")

    def enlarge(self):
        """Give it the memory and the engine of a server."""
        self._limit_memory(8 * 2**30)
        self.path(f"{DOCKER_UNIT}.off").rename(self.path(DOCKER_UNIT))
        self.run("systemctl", "daemon-reload").good()

    def _limit_memory(self, size):
        if not MEMORY_V1.is_dir():
            (self._cgroup / "memory.max").write_text(str(size))
            return
        group = MEMORY_V1 / self.network.name
        group.mkdir(exist_ok=True)
        (group / "memory.limit_in_bytes").write_text(str(size))
        for listing in self._cgroup.rglob("cgroup.procs"):
            for pid in listing.read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    (group / "cgroup.procs").write_text(pid)

    def cut_power(self):
        super().cut_power()
        with contextlib.suppress(OSError):
            (MEMORY_V1 / self.network.name).rmdir()


class Layout:
    """`cluster` has all three hosts, and `servers` the two to which visitors go."""

    def __init__(self, laptop, cluster):
        self.laptop = laptop
        self.cluster = cluster
        self.n1, self.n2, self.witness = cluster.hosts
        self.servers = Cluster([self.n1, self.n2], cluster.client, cluster.registry, laptop)
        self.sites = [Docs(self.servers), Blog(self.servers), Comments(self.servers)]
        self.neighbour = Neighbour(self.servers)

    def install_apps(self):
        # The witness becomes a full node for a while, and then lacks the neighbour's image.
        self.neighbour.deploy(f"node.hostname != {self.witness.name}")
        for site in self.sites:
            set_failover(site)
        for_each(self.sites, lambda site: site.install())
        self.owners()
        for host in self.cluster.hosts:
            host.disk.sync()  # the test has written the host's own files

    def owners(self):
        """Wait until every app has its second copy, and return their owners."""
        return [wait_for_protection(site) for site in self.sites]

    def gather_apps(self):
        """Make one server the owner of every app, and return it."""
        owner = self.owners()[0]
        for_each(self.sites, lambda site: make_owner(site, owner))
        return owner

    def power_on(self, host):
        host.boot()
        host.wait_engine()
        self.cluster.wait_for_members()

    def wait_for_a_server_to_lead(self):
        wait_for(lambda: self.cluster.leader() is not self.witness, "the witness has handed the leadership on")

    def survive_power_cut(self, host):
        """Assert that no acknowledged write is lost, and print how long each app was down."""
        owners = self.owners()
        with visited(self.sites):
            cut_at = cut_power_after_last_writes(self.cluster, host, [] if host is self.witness else self.sites)
            outages_s = for_each(self.sites, lambda site: measure_outage_s(site, cut_at))
            for site, owner, outage_s in zip(self.sites, owners, outages_s, strict=True):
                print(f"{site.name} of {owner.name}, without {host.name}: served after {outage_s:.1f} s")  # noqa: T201
            for_each(self.sites, lambda site: site.check_stored())
            self.neighbour.check()
            self.wait_for_a_server_to_lead()
            self.power_on(host)
            self.owners()


@contextlib.contextmanager
def fresh_layout():
    """Yield the hosts without Orca, and a laptop that has it."""
    with fresh_servers(3, last_kind=SmallServer, has_disks=True) as (laptop, cluster):
        laptop.run("uv", "tool", "install", INSTALLATION).good()
        push_app_images(cluster.registry)
        with delayed_packets(cluster.hosts[2].network, 0.04):
            yield Layout(laptop, cluster)
