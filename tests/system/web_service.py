"""A stateless service with replicas on every host, and the record of its deploys."""

from tests.support.deploy_history import Deploy, faults
from tests.support.hosts.cluster import wait_for
from tests.support.load import constant_load
from tests.support.service_files import container

REPLICAS = 4
SERVICE = "default/web"


def observed_replicas(host, service=SERVICE):
    """Return the replicas that should run, except for those of silent nodes, which are kept until they return."""
    found = host.get(f"/v1/allocations?service={service}").get("allocations", ())
    return [one for one in found if one["desired"] == "running" and one.get("silent_ms") is None]


def is_healthy(host, *, without=None, service=SERVICE):
    """Return whether `host` sees exactly `REPLICAS` replicas, all ready and none on the host `without`."""
    found = observed_replicas(host, service)
    is_elsewhere = without is None or without.name not in {one["node_name"] for one in found}
    return len(found) == REPLICAS and all(one["is_ready"] for one in found) and is_elsewhere


class WebService:
    def __init__(self, cluster):
        self.cluster = cluster
        self.version = ""
        self._deploys = []

    def deploy(self, host, version):
        """Make the service respond with `version`, and record what `host` acknowledges."""
        deploy = Deploy(f"echo {version} ")
        self._deploys.append(deploy)
        text = container(say=version, replicas=REPLICAS, more='health = "/web/"\nplacement.spread = "zone"')
        (change,) = host.deploy(text, "--json").json()["changes"]
        deploy.revision, self.version = change["revision"], version

    def load(self, hosts):
        """Send requests to the ingress of each of `hosts` during the block."""
        return constant_load(self.cluster.client.command(), [f"http://{host.address}/web/" for host in hosts])

    def container_ids(self):
        return {one for host in self.cluster.live for one in host.container_ids(SERVICE)}

    def wait_until_settled(self):
        """Wait until every host sees the service healthy, and the engines run no surplus container."""
        wait_for(lambda: all(map(is_healthy, self.cluster.live)), "every host sees all replicas ready")
        wait_for(lambda: len(self.container_ids()) == REPLICAS, "no surplus container runs")

    def check(self):
        """Assert that every host serves the last version, and has every acknowledged deploy and no other."""
        self.wait_until_settled()
        for host in self.cluster.live:  # after a partition, the mesh reconnects later than gossip does
            wait_for(lambda host=host: _reaches_replicas(host), f"{host.name} reaches every replica")
            assert host.request("/web/") == f"{self.version}\n"
        histories = {
            host.name: wait_for(lambda host=host: _history(host), f"{host.name} has caught up")
            for host in self.cluster.live
        }
        wrong = list(faults(self._deploys, histories))
        assert not wrong, f"{wrong} in {histories}"


def _reaches_replicas(host):
    stats = host.get(f"/v1/stats?service={SERVICE}").get("stats")
    return stats and not any(one.get("problem") for one in stats)


def _history(host):
    revisions = host.ask(f"/v1/services/{SERVICE}/history?consistency=linearizable").get("revisions", ())
    return {
        one["revision"]: str([one["created_at_ms"], *(field.get("after") for field in one.get("fields", ()))])
        for one in revisions
    }
