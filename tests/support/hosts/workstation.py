"""The machine that an operator works on. It has the projects' files, and reaches the cluster through a context."""

import contextlib
import dataclasses
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.support.hosts.host import NODE_LINK, Host
from tests.support.hosts.releases import working_tree

CONTEXT = "test"
KEY = Path("~root/.ssh/id_ed25519").expanduser()
"""Test hosts have this machine's users. `ssh` takes the home directory from there, and not from $HOME."""
SSH_CONFIG = """\
User root
# The default exchange takes several times the CPU time, and every command logs in.
KexAlgorithms curve25519-sha256
"""
SSHD_CONFIG = """\
HostKey /etc/ssh/key
AuthorizedKeysFile /etc/ssh/key.pub
AuthenticationMethods publickey
StrictModes no
PidFile none
"""


def ssh_address(host):
    """Return the address under which a workstation reaches the node on `host`."""
    return f"ssh://{host.name}{NODE_LINK}/api.sock"


@dataclass(eq=False)
class Workstation(Host):
    """Runs neither a node nor an engine. No server has its files, and none starts with their directory."""

    servers: tuple[Host, ...] = ()

    project = "/home/operator/projects"

    def format_disk(self):
        super().format_disk()
        key = self.path(KEY)
        key.parent.mkdir(mode=0o700)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        key.with_name("known_hosts").write_text(f"* {key.with_suffix('.pub').read_text()}")
        key.with_name("config").write_text(SSH_CONFIG)

    def install_key(self, server):
        """Make `server` start sshd when it boots, and admit this workstation as root. One key identifies both."""
        directory = server.path("/etc/ssh")
        directory.mkdir()
        shutil.copy(self.path(KEY), directory / "key")
        shutil.copy(self.path(KEY.with_suffix(".pub")), directory / "key.pub")
        (directory / "sshd_config").write_text(SSHD_CONFIG)
        server.path("/etc/shadow").write_text("root:*:20000::::::\n")  # sshd takes an account without one for locked

    def write_names(self):
        """Resolve the servers' names to their present addresses."""
        lines = ["127.0.0.1 localhost", *(f"{server.address} {server.name}" for server in self.servers)]
        self.path("/etc/hosts").write_text("\n".join(lines) + "\n")

    def use_cluster(self, servers):
        """Save a context for a new cluster on `servers`, and make it the current one."""
        self.write_names()
        self.orca("context", "add", CONTEXT, *map(ssh_address, servers), "--force").good()
        self.orca("context", "use", CONTEXT).good()

    def through(self, server):
        """Return this workstation with its commands sent to `server`, instead of any node that the context finds."""
        return dataclasses.replace(self, env={**self.env, "ORCA_NODE": ssh_address(server)})

    def environ(self):
        variables = super().environ()
        del variables["DOCKER_HOST"]
        del variables["ORCA_NODE"]
        return variables | self.env


@contextlib.contextmanager
def running_workstation(network, directory, servers):
    """Yield a booted workstation with the working tree, and make it that of the `servers`."""
    workstation = Workstation("laptop", network, directory / "laptop", None, servers=tuple(servers))
    for server in servers:
        server.workstation = workstation

    workstation.format_disk()
    workstation.install(working_tree())
    try:
        workstation.boot()
        yield workstation
    finally:
        workstation.cut_power()
