"""A host with its own root file system, Docker engine and Orca installation.

Only system programs and the Python environment are shared, read-only, along with the kernel's /dev and /sys. The
host's `directory` (sockets, logs, Docker's and Orca's data) has the same path inside and outside.
"""

import functools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.cluster.machines import Machine
from tests.images import docker
from tests.integration.node import ROOT, Finished, until

WAIT_S = 200
"""Limit for anything that normally takes seconds. The tests assert outcomes, not speed."""
INSTALLATION = "/opt/orca-release"
"""Also mounted at the path of the checkout, where the Python environment's editable install looks for Orca."""
PROJECT = "/srv/project"
"""The working directory of every command."""
HOME = "/var/lib/test-host"
"""The home directory on a test host."""
SHARED = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/alternatives", "/etc/apparmor.d", "/etc/ssl/certs")
COPIED = ("passwd", "group", "nsswitch.conf", "ld.so.cache", "os-release", "protocols", "services")


@functools.cache
def docker_plugins():
    """Return the programs of Docker's plugins, which may be outside `SHARED`, by their path on a host."""
    plugins = json.loads(docker("info", "--format", "{{json .ClientInfo.Plugins}}")) or ()
    return {f"{HOME}/.docker/cli-plugins/docker-{one['Name']}": Path(one["Path"]).resolve() for one in plugins}


@dataclass
class IsolatedHost(Machine):
    def path(self, path):
        """Translate a path on this host, absolute or relative to the project directory, for the test process."""
        return self.directory / "root" / Path(PROJECT, path).relative_to("/")

    def format_disk(self):
        """Give the host, which must be powered off, an empty disk."""
        assert not self.init
        shutil.rmtree(self.directory, ignore_errors=True)
        for name in ("/etc", "/root", "/home", HOME, "/tmp", "/var/tmp", "/run", "/proc", "/old-root", PROJECT):
            self.path(name).mkdir(parents=True)
        self.path("/var/run").symlink_to("../run")
        self.path("/etc/resolv.conf").symlink_to(self.directory / "resolv.conf")
        self.path("/etc/hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n")
        self.path(f"{HOME}/.gitconfig").write_text("[user]\nname = test\nemail = test@example.com\n")
        for plugin in map(self.path, docker_plugins()):
            plugin.parent.mkdir(parents=True, exist_ok=True)
            plugin.touch()
        for name in COPIED:
            if Path("/etc", name).exists():
                shutil.copy(Path("/etc", name), self.path("/etc"))

    def mount_script(self):
        root = self.path("/")

        def mount(options, source, target=None):
            return ("mount", "-o", f"{options},X-mount.mkdir", source, self.path(target or source))

        commands = [
            ("set", "-e"),
            ("mount", "--bind", root, root),
            *(mount("bind,ro", path) for path in SHARED if Path(path).is_dir()),
            mount("bind", self.path(INSTALLATION), ROOT),
            mount("bind,ro", sys.base_prefix),
            mount("bind,ro", sys.prefix),
            *(("mount", "-o", "bind,ro", program, self.path(path)) for path, program in docker_plugins().items()),
            mount("rbind", "/dev"),
            mount("rbind", "/sys"),
            mount("bind", self.directory),
            ("mount", "-t", "proc", "proc", root / "proc"),
            ("mount", "-t", "tmpfs", "shm", root / "dev/shm"),
            ("cd", root),
            ("pivot_root", ".", "old-root"),
            ("umount", "--lazy", "/old-root"),
        ]
        return "; ".join(shlex.join(map(str, command)) for command in commands)

    def install(self, release):
        """Replace Orca's files. A running daemon is not restarted."""
        for package in release.iterdir():
            target = self.path(INSTALLATION) / package.name
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(package, target)

    def environ(self):
        return {
            "HOME": HOME,
            "PATH": f"{Path(sys.executable).parent}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "PYTHONPATH": str(ROOT),
            "DOCKER_HOST": self.engine,
            "ORCA_NODE": f"unix:{self.data}/api.sock",
            "COLUMNS": "200",
            **self.env,
        }

    def inside(self, *words):
        variables = [f"{name}={value}" for name, value in self.environ().items()]
        return super().inside("env", "--ignore-environment", f"--chdir={PROJECT}", *variables, *words)

    def spawn(self, *words, token=""):
        self.env = {**self.env, "ORCA_JOIN_TOKEN": token}
        super().spawn(*words)

    def run(self, *command):
        limited = self.inside("timeout", "--verbose", "--kill-after=5", str(WAIT_S), *command)
        done = subprocess.run(limited, input="", capture_output=True, text=True, check=False)
        return Finished(command, done.returncode, done.stdout, done.stderr)

    def orca(self, *words):
        done = self.run(sys.executable, "-m", "orca", *words)
        return Finished(words, done.code, done.out, done.err)

    def docker(self, *arguments):
        return docker(*arguments, host=self.engine)

    def containers(self, service=""):
        """Inspect the running containers of one service, or of all."""
        ids = self.docker("ps", "-q", "--filter", f"label=orca.service{service and '='}{service}").split()
        # A container may be removed between the two commands. Docker then fails, but still prints the others.
        return json.loads(self.run("docker", "container", "inspect", *ids).out) if ids else []

    def edit(self, path, old, new):
        text = self.path(path).read_text()
        assert old in text, f"{old!r} is not in {path} on {self.name}"
        self.path(path).write_text(text.replace(old, new))

    def use_transport(self, transport):
        """Configure the next daemon."""
        self.path("/etc/cluster.toml").write_text(f'[network]\ntransport = "{transport}"\n')
        self.options = ("--config", "/etc/cluster.toml")

    def stop_daemon(self):
        self.send(signal.SIGTERM)
        assert self.process.wait(WAIT_S) == 0, self.log[-4000:]

    def reload_daemon(self):
        before = self.ask("/v1/node")["started_at_ms"]
        self.send(signal.SIGUSR2)
        until(lambda: self.get("/v1/node").get("started_at_ms", before) != before, f"{self.name} reloads", WAIT_S)

    def get(self, path):
        """Query the API, which is cheaper to poll than the command line. Return {} while the daemon starts."""
        assert not self.has_ended, f"the daemon on {self.name} exited:\n{self.log[-4000:]}"
        try:
            return self.ask(path)
        except OSError:
            return {}
