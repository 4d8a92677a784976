"""The three hosts that a set of incidents runs on."""

import contextlib
import shutil
import signal

from simulations.bench.system.incidents.images import load_images
from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.engines import old_docker


@contextlib.contextmanager
def bench_cluster(options, images):
    """Run a cluster whose hosts have the images and a disk that can fill up. It is removed on SIGTERM too."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with powered_off_cluster([old_docker()] * 3, has_disks=True) as cluster:
        cluster.provision(cluster.hosts)
        for host in cluster.hosts:
            load_images(images, host.docker)
            if options.model:
                shutil.copy(options.model, host.path("/srv"))
            model = f'model = "/srv/{options.model.name}"' if options.model else "enabled = false"
            host.path("/etc/cluster.toml").write_text("\n".join(["[ai]", model, *options.ai, ""]))
            host.options = ("--config", "/etc/cluster.toml")
        cluster.form()
        yield cluster
