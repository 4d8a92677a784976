"""An app's Compose project, as an operator runs it with Docker Compose and with Orca."""

import contextlib
import shutil
import subprocess
import sys

import psutil

from tests.support.apps.failover import SETTING, wait_for_protection
from tests.support.hosts.cluster import wait_for
from tests.support.paths import ROOT
from tests.system.apps.client import Address, Client


class Project:
    """The app's files in a directory of `host`, and a client for the app that runs from them."""

    def __init__(self, app, cluster, host, name):
        self.app = app
        self.cluster = cluster
        self.host = host
        self.name = name
        self.client = Client(app, cluster.workstation.network)

        directory = host.path(name)
        if app.based_on:
            shutil.copytree(ROOT / app.based_on, directory)
        shutil.copytree(app.folder / "project", directory, dirs_exist_ok=True)
        self.set_version(app.version)

    def set_version(self, version):
        file = self.host.path(f"{self.name}/.env")
        lines = file.read_text().splitlines() if file.exists() else []
        others = [line for line in lines if not line.startswith("VERSION=")]
        file.write_text("\n".join([*others, f"VERSION={version}", ""]))

    def run(self, *command):
        """Run a command in the project's directory."""
        return self.host.run("env", f"--chdir={self.name}", *command)

    def _copy_files_with_setting(self):
        files = self.app.folder / "with_setting"
        if files.exists():
            shutil.copytree(files, self.host.path(self.name), dirs_exist_ok=True)

    def _first_run(self, *exec_command):
        """Run the app's `first_run`, which fails for as long as the app is still starting."""
        if not self.app.first_run:
            return
        attempts = []

        def has_succeeded():
            attempts.append(self.run(*exec_command, *self.app.first_run))
            return attempts[-1].code == 0

        try:
            wait_for(has_succeeded, f"the first command of {self.name} succeeds")
        except AssertionError as error:
            error.add_note(str(attempts[-1]))
            raise


class ComposeProject(Project):
    """The reference: the project under Docker Compose, on a host of the cluster."""

    def __init__(self, app, cluster):
        super().__init__(app, cluster, cluster.hosts[0], f"reference-{app.name}")
        self.address = Address(self.host.address, app.port)

    def compose(self, *arguments):
        # Compose rejects conda-forge's buildx, which reports no version, so it gets the classic builder.
        return self.run("DOCKER_BUILDKIT=0", "docker", "compose", "--progress=quiet", *arguments).good()

    def install(self):
        self.compose("up", "--detach")
        try:
            self._first_run("docker", "compose", "exec", "-T", self.app.service)
            self.client.set_up(self.address)
        except AssertionError as error:
            error.add_note(self.compose("logs", "--tail=30").out)
            raise

    def apply_setting(self):
        self._copy_files_with_setting()
        self.compose("restart")
        self.client.apply_setting(self.address)

    def remove(self):
        self.compose("down", "--volumes", "--timeout=0")


class OrcaProject(Project):
    """The project on the workstation, with the failover line as its only change."""

    def __init__(self, app, cluster, name=""):
        super().__init__(app, cluster, cluster.workstation, name or app.name)
        self.deploy_output = ""
        file = self.host.path(f"{self.name}/compose.yaml")
        file.write_text(f"{SETTING}\n{file.read_text()}")

    def address(self, host=None):
        """Return the published port on `host`, by default any that has power."""
        return Address((host or self.cluster.live[0]).address, self.app.port)

    def orca(self, *arguments):
        return self.run("orca", *arguments).good()

    def install(self):
        self.set_version(self.app.earlier_version or self.app.version)
        deployed = self.orca("deploy")
        self.deploy_output = deployed.out + deployed.err
        self._first_run("orca", "exec", f"{self.name}/{self.app.service}", "--")
        self.client.set_up(self.address(wait_for_protection(self)))

    def apply_setting(self):
        self._copy_files_with_setting()
        self.orca("deploy")
        self.client.apply_setting(self.address())

    def running_version(self):
        (replica,) = self.cluster.ready_replicas(f"{self.name}/{self.app.service}")
        return replica.container["Config"]["Labels"]["org.opencontainers.image.version"]

    def count_lost_writes(self):
        """Return how many acknowledged writes the app has lost since the last call."""
        missing = self.client.missing(self.address())
        self.client.forget(missing)
        return len(missing)

    @contextlib.contextmanager
    def preview(self):
        """Yield the address of a preview with this project's data. A preview publishes no port, so one is forwarded."""
        name = f"{self.name}-preview"
        self.orca("deploy", "--project-name", name, "--data-from", self.name)

        ports = f"{self.app.port}:{self.app.container_port or self.app.port}"
        forward = (sys.executable, "-m", "orca", "forward", f"{name}/{self.app.service}", ports)
        with subprocess.Popen(self.host.inside(*forward), stdout=subprocess.DEVNULL) as entering:
            try:
                yield Address("127.0.0.1", self.app.port)
            finally:
                # `nsenter` does not pass signals on.
                for child in psutil.Process(entering.pid).children():
                    child.kill()
        self.orca("down", name, "--volumes", "--yes")
