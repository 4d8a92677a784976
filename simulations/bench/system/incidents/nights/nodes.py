"""The nodes of one night, which share this host's Docker engine with those of other nights."""

import contextlib
import tempfile
from dataclasses import dataclass
from pathlib import Path

from simulations.bench.system.incidents.bench_node import copy_model_cache, node_config, remove_image_tags
from tests.support.images import docker, remove_by_label
from tests.support.local_cluster import Cluster, Peer

NODES_MAX = 3


@dataclass
class DockerPeer(Peer):
    """A cluster node that runs containers."""

    def up_command(self):
        command = super().up_command()
        command.remove("--no-docker")
        # The node adds its offset to the ports that were reserved for it.
        command[command.index("--gossip") + 1] = f"{self.host}:{self.gossip - self.port_offset}"
        command[command.index("--mesh") + 1] = str(self.mesh - self.port_offset)
        return command

    def cut_power(self):
        self.kill()
        if containers := docker("ps", "-q", "--filter", f"label=orca.node={self.id}").split():
            docker("kill", *containers)


@contextlib.contextmanager
def running_nodes(count, options, port_offset):
    """Yield the nodes of a new cluster by name. They use the offsets from `port_offset` on."""
    with tempfile.TemporaryDirectory(prefix="orca-night-", ignore_cleanup_errors=True) as directory:
        cluster = Cluster(Path(directory), count, node_config(options, port_offset))
        cluster.nodes = [
            DockerPeer(peer.directory, name=peer.name, config=peer.config, port_offset=port_offset + number)
            for number, peer in enumerate(cluster.nodes)
        ]
        first = cluster.nodes[0]
        try:
            cluster.start()
            first.cluster = first.get("/v1/status").json()["cluster"]
            cluster.wait_settled(voters=count)
            copy_model_cache(options, first)
            yield {peer.name: peer for peer in cluster.nodes}
        finally:
            cluster.kill_all()
            if first.cluster:
                remove_by_label(f"orca.cluster={first.cluster}")
                remove_image_tags(first.cluster)
