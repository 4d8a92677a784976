"""A managed DNS zone for a cluster of test hosts, and a client that knows only domains."""

import contextlib
import time
from dataclasses import dataclass, field

from tests.support.hosts.cluster import Cluster, wait_for
from tests.support.hosts.network import entered
from tests.support.http_client import Reply, request
from tests.support.knot import Knot, running_knot
from tests.support.scratch import scratch_directory


@dataclass
class ManagedZone:
    cluster: Cluster
    knot: Knot
    _cache: dict = field(default_factory=dict)
    _requests: int = 0

    def addresses(self, domain):
        """Return the A records on the name server."""
        return self.knot.values(domain)

    def wait_for_hosts(self, domain, hosts):
        wanted = {host.address for host in hosts}
        wait_for(lambda: self.addresses(domain) == wanted, f"{domain} points at {[host.name for host in hosts]}")

    def resolve(self, domain):
        """Return the A records as a caching resolver does."""
        addresses, expires_at = self._cache.get(domain, ((), 0))
        if time.monotonic() >= expires_at:
            addresses, ttl_s = self.knot.query(domain)
            self._cache[domain] = (addresses, time.monotonic() + ttl_s)
        return sorted(addresses)

    def request(self, domain, path, method="GET", **settings):
        """Send a request to the next of the domain's addresses. Unlike a browser, try no other."""
        addresses = self.resolve(domain)
        if not addresses:
            return Reply(0, {}, b"no address")
        self._requests += 1
        url = f"http://{addresses[self._requests % len(addresses)]}{path}"
        return request(self.cluster.client, method, url, headers={"host": domain}, **settings)


@contextlib.contextmanager
def managed_zone(cluster, *options):
    """Run a name server for `tests.support.knot.ZONE` next to the client, and let the cluster manage the zone."""
    client = cluster.client
    with (
        scratch_directory() as folder,
        running_knot(folder, host=client.address, network=lambda: entered(f"/run/netns/{client.name}")) as knot,
    ):
        cluster.operator.orca(*knot.add_command, "--allow-private", *options, stdin=knot.secret).good()
        yield ManagedZone(cluster, knot)
