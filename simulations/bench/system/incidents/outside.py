"""Run a server that an incident's project uses, but that Orca does not know."""

import contextlib

from simulations.bench.system.incidents.images import REPOSITORY
from tests.support.images import docker


@contextlib.contextmanager
def running_outside(server):
    """Yield the ID of the server's container, or an empty string if `server` is None."""
    if server is None:
        yield ""
        return

    gateway = docker("network", "inspect", "--format", "{{(index .IPAM.Config 0).Gateway}}", "bridge").strip()
    options = ("--detach", "--pull=never", f"--publish={gateway}:{server.port}:{server.container_port}")
    container = docker("run", *options, f"{REPOSITORY}/{server.image}", *server.command).strip()
    try:
        yield container
    finally:
        docker("rm", "--force", container)
