"""Clusters of Orca and of Nomad with the same methods: `pids`, `submit` and `wait_started`."""

import contextlib
import json
import subprocess
import tempfile
from pathlib import Path

from orca.model.spec.rollout import DeploySpec
from orca.model.spec.service import ContainerImage, PortSpec, PullPolicy, ServiceSpec
from simulations.bench.docker_sandbox import until
from simulations.bench.node_process import NodeProcess, free_port, route_of
from tests.support.local_cluster import Cluster

PATIENCE_S = 600.0
SERVICES_PER_PROJECT = 10


def spec_of(number, replicas, version=1):
    name = f"s{number}"
    return ServiceSpec(
        project=f"p{number // SERVICES_PER_PROJECT}",
        name=name,
        source=ContainerImage(image=f"app:{version}", pull=PullPolicy.NEVER),
        replicas=replicas,
        deploy=DeploySpec(deadline_s=PATIENCE_S),  # all daemons share one host, so a large deploy takes minutes
        ports=(PortSpec(port=80),),
        routes=route_of(name) if replicas else (),
    )


def client_of(node):
    return NodeProcess(node.pid, node.api, node.ingress, PATIENCE_S)


class Orca:
    def __init__(self, cluster):
        self.cluster = cluster
        self.pids = [node.pid for node in cluster.nodes]
        self.leader = cluster.wait_leader()
        self.client = client_of(self.leader)
        self._versions = {}

    def submit(self, number, replicas, version=1):
        self.client.deploy(spec_of(number, replicas, version))
        self._versions[number] = version

    def wait_started(self, numbers):
        """Wait for each service's rollout. Asking for the whole list would cost more as the cluster grows."""
        for number in reversed(numbers):
            until(lambda n=number: self._is_deployed(n), f"s{number} is deployed", timeout_s=PATIENCE_S, pause_s=0.25)

    def _is_deployed(self, number):
        # Unlike the service's own view, this does not make the cluster evaluate its alerts.
        replicas = self.client.call("GET", f"/v1/allocations?service={spec_of(number, 0).id}")["allocations"]
        wanted = (self._versions.get(number, 1), True)
        return {(replica["revision"], replica["is_ready"]) for replica in replicas} == {wanted}


@contextlib.contextmanager
def running_orca(count, *, is_forked=False):
    """Forked daemons start sooner, but their memory is not that of a real one."""
    with tempfile.TemporaryDirectory(prefix="orca-size-") as directory:
        cluster = Cluster(Path(directory), count)
        for node in cluster.nodes:
            node.program = (f"{__package__}.daemon",)
            if not is_forked:
                node.popen = subprocess.Popen

        founder, *others = cluster.nodes
        try:
            founder.start()
            for node in others:
                node.peers = (founder.address,)
                node.token = founder.make_token()
                node.start()
            until(lambda: _has_all_voters(founder), "the voters are chosen", pause_s=0.25)
            yield Orca(cluster)
        finally:
            cluster.kill_all()


def _has_all_voters(node):
    quorum = node.quorum()
    return quorum is not None and quorum["voters_alive"] >= max(3, quorum["wanted"])


class Nomad:
    def __init__(self, pids, port):
        self.pids = pids
        self.client = NodeProcess(pids[0], port, 0)

    def submit(self, number, replicas):
        task = {
            "Name": "app",
            "Driver": "raw_exec",
            "Config": {"command": "/bin/sleep", "args": ["3600"]},
            "Resources": {"CPU": 1, "MemoryMB": 10},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
        }
        group = {"Name": "app", "Count": replicas, "Tasks": [task], "EphemeralDisk": {"SizeMB": 10}}
        job = {"ID": f"s{number}", "Datacenters": ["dc1"], "TaskGroups": [group], "Update": {"MinHealthyTime": 0}}
        self.client.call("POST", "/v1/jobs", json.dumps({"Job": job}).encode())

    def wait_started(self, numbers):
        for number in reversed(numbers):
            until(lambda n=number: self._is_deployed(n), f"s{number} is deployed", pause_s=0.25)

    def _is_deployed(self, number):
        deployment = self.client.call("GET", f"/v1/job/s{number}/deployment")
        return deployment is not None and deployment["Status"] == "successful"

    def is_ready(self):
        with contextlib.suppress(OSError, RuntimeError):
            nodes = self.client.fresh(10).call("GET", "/v1/nodes")
            return [node["Status"] for node in nodes] == ["ready"] * len(self.pids)
        return False


@contextlib.contextmanager
def running_nomad(program, count):
    """Each agent is a server and a client, as an Orca node is. Its tasks end with the benchmark's PID namespace."""
    ports = [{name: free_port() for name in ("http", "rpc", "serf")} for _ in range(count)]
    with tempfile.TemporaryDirectory(prefix="orca-size-", ignore_cleanup_errors=True) as directory:
        agents = []
        try:
            for number in range(count):
                path = Path(directory, f"n{number}.json")
                path.write_text(json.dumps(_nomad_config(path.with_suffix(""), ports[number], ports)))
                agents.append(subprocess.Popen([program, "agent", "-config", path], stdout=subprocess.DEVNULL))
            nomad = Nomad([agent.pid for agent in agents], ports[0]["http"])
            until(nomad.is_ready, "Nomad's nodes are ready", pause_s=0.25)
            yield nomad
        finally:
            for agent in agents:
                agent.kill()
                agent.wait()


def _nomad_config(directory, own, ports):
    """Keep the agent on the loopback interface: no update check, no Consul and no cloud metadata."""
    join = {"retry_join": [f"127.0.0.1:{peer['serf']}" for peer in ports], "retry_interval": "1s"}
    return {
        "name": directory.name,
        "data_dir": str(directory),
        "bind_addr": "127.0.0.1",
        "advertise": dict.fromkeys(own, "127.0.0.1"),
        "ports": own,
        "disable_update_check": True,
        "consul": {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False},
        "server": {"enabled": True, "bootstrap_expect": len(ports), "server_join": join},
        "client": {
            "enabled": True,
            "network_interface": "lo",
            "cpu_total_compute": 4000,
            "options": {
                "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault",
                "driver.allowlist": "raw_exec",
                "driver.raw_exec.enable": "1",
                "driver.raw_exec.no_cgroups": "1",
            },
        },
    }
