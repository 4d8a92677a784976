"""A host with its own root file system, processes, container engine and Orca installation.

It is an init process in its own network, mount and PID namespaces. Everything on the host runs below that process, so
killing it is a power cut. Only system programs and the Python environment are shared, read-only, along with the
kernel's /dev and /sys. The host's `directory` (sockets, logs, Docker's and Orca's data) has the same path inside and
outside. If that directory is a `Disk`, a power cut also drops unsynced writes.
"""

import contextlib
import http.client
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import uuid
from dataclasses import dataclass, field
from pathlib import Path

from tests.support import fork_server
from tests.support.commands import Finished
from tests.support.hosts.disk import Disk
from tests.support.hosts.engines import Docker, docker_plugins
from tests.support.hosts.loop_devices import release_loop_devices
from tests.support.hosts.network import Namespace
from tests.support.hosts.releases import PACKAGES
from tests.support.http_client import request
from tests.support.images import docker, engine_answers, ensure_image
from tests.support.paths import ROOT
from tests.support.waiting import until

WAIT_S = 200
"""Limit for anything that normally takes seconds. The tests assert outcomes, not speed."""
TIMED_OUT = 124
"""The exit code of a command that reached that limit, as `timeout` reports it."""
INSTALLATION = "/opt/orca-release"
"""Also mounted at the path of the checkout, where the Python environment's editable install looks for Orca."""
PROJECT = "/srv/project"
HOME = "/var/lib/test-host"
NODE_LINK = f"{HOME}/node"
"""A link to the node's data directory. A context expects the API's socket at the same path on every host."""
START_SSHD = "if [ -e /etc/ssh/sshd_config ]; then mkdir /run/sshd; /usr/sbin/sshd; fi"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
SHARED = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/alternatives", "/etc/apparmor.d", "/etc/ssl/certs")
COPIED = ("passwd", "group", "nsswitch.conf", "ld.so.cache", "os-release", "protocols", "services")
RESOLV_CONF = "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n"
"""Lookups fail at once. An engine searches for a registry for ten seconds if the name server is unreachable."""
STOPPING_SYSTEMCTL = '#!/bin/sh\n[ "$1" = is-system-running ] && echo stopping\nexit 1\n'


@dataclass(eq=False)
class Host:
    name: str
    network: Namespace
    directory: Path
    engine: Docker | None
    """Without one, the node runs with `--no-docker`."""
    mirror: str = ""
    """The URL of the engine's registry mirror."""
    disk: Disk | None = None
    """Without one, `directory` is on a file system that the hosts share."""
    options: tuple[str, ...] = ()
    """Further options of the next daemon."""
    env: dict[str, str] = field(default_factory=dict)
    program: tuple[str, ...] = ("-m", "orca")
    """The arguments with which Python starts the next daemon."""
    workstation: "Host | None" = None
    """The machine of the cluster's operator."""
    process: subprocess.Popen | None = None
    """The `nsenter` that runs the daemon."""
    init: int = 0
    """The PID of the host's first process on this machine; 0 without power."""
    _has_working_tree: bool = False
    _shell: subprocess.Popen | None = None
    _engine_process: subprocess.Popen | None = None

    project = PROJECT
    """The working directory of every command."""

    @property
    def address(self):
        return self.network.address

    @property
    def terminal(self):
        """The machine on which the operator types a command for this node: the workstation, or else this host."""
        return self.workstation.through(self) if self.workstation else self

    # Disk

    def path(self, path):
        """Translate a path on this host, absolute or relative to the project directory, for the test process."""
        return self.directory / "root" / Path(self.project, path).relative_to("/")

    def format_disk(self):
        """Give the host, which must be powered off, an empty disk."""
        assert not self.init
        shutil.rmtree(self.directory, ignore_errors=True)
        for name in ("/etc", "/root", "/home", HOME, "/tmp", "/var/tmp", "/run", "/proc", "/old-root", self.project):
            self.path(name).mkdir(parents=True)
        for name in ("/tmp", "/var/tmp"):
            self.path(name).chmod(0o1777)
        self.path("/var/run").symlink_to("../run")
        self.path(NODE_LINK).symlink_to(self.data)
        (self.directory / "resolv.conf").write_text(RESOLV_CONF)
        self.path("/etc/resolv.conf").symlink_to(self.directory / "resolv.conf")
        self.path("/etc/hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n")
        self.path(f"{HOME}/.gitconfig").write_text("[user]\nname = test\nemail = test@example.com\n")
        for name in COPIED:
            if Path("/etc", name).exists():
                shutil.copy(Path("/etc", name), self.path("/etc"))
        for plugin in map(self.path, self._plugins()):
            plugin.parent.mkdir(parents=True, exist_ok=True)
            plugin.touch()
        if self.engine:
            self.engine.prepare(self)

    def install(self, release):
        """Replace Orca's files. A running daemon is not restarted."""
        target = self.path(INSTALLATION)
        target.mkdir(parents=True, exist_ok=True)
        for package in PACKAGES:
            shutil.rmtree(target / package, ignore_errors=True)
        subprocess.run(["cp", "-a", *(release / package for package in PACKAGES), target], check=True)
        self._has_working_tree = release == ROOT
        if self.disk:
            self.disk.sync()

    def edit(self, path, old, new):
        text = self.path(path).read_text()
        assert old in text, f"{old!r} is not in {path} on {self.name}"
        self.path(path).write_text(text.replace(old, new))

    def _plugins(self):
        plugins = docker_plugins() if self.engine else {}
        return {f"{HOME}/.docker/cli-plugins/docker-{name}": program for name, program in plugins.items()}

    def _mount(self, options, source, target=None):
        return ("mount", "-o", f"{options},X-mount.mkdir", source, self.path(target or source))

    def _write_boot_id(self):
        """Programs tell from a new boot ID that unsynced writes may be gone. The file is not on the host's disk."""
        file = self.directory.with_suffix(".boot-id")
        file.write_text(f"{uuid.uuid4()}\n")
        return file

    def _boot_script(self):
        root, mount = self.path("/"), self._mount
        shared = [*SHARED, *([self.engine.directory] if self.engine and self.engine.directory else ())]
        # Scripts name their interpreter by its real path, which differs if `.venv` is a link.
        shared += dict.fromkeys((sys.base_prefix, sys.prefix, os.path.realpath(sys.prefix)))
        commands = [
            ("set", "-e"),
            ("mount", "--bind", root, root),
            mount("bind", self.path(INSTALLATION), ROOT),
            *(mount("bind,ro", path) for path in shared if Path(path).is_dir()),
            *(("mount", "-o", "bind,ro", program, self.path(path)) for path, program in self._plugins().items()),
            mount("rbind", "/dev"),
            mount("rbind", "/sys"),
            mount("bind", self.directory),
            ("mount", "-t", "proc", "proc", root / "proc"),
            *([("mount", "--bind", self._write_boot_id(), self.path(BOOT_ID))] if self.disk else ()),
            ("mount", "-t", "tmpfs", "shm", root / "dev/shm"),
            ("cd", root),
            ("pivot_root", ".", "old-root"),
            ("umount", "--lazy", "/old-root"),
            ("mount", "-t", "tmpfs", "booted", "/run"),
        ]
        lines = [shlex.join(map(str, command)) for command in commands]
        # Init ends with its input, so the host does not outlive an interrupted test process.
        return "; ".join([*lines, START_SSHD, "cat", "exit"])

    # Power

    def boot(self):
        """Start init and the engine. `wait_engine` waits for the latter."""
        self.network.remove_container_links()
        self.network.plug()
        unshare = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
        with (self.directory / "boot.log").open("wb") as log:
            command = self.network.command(*unshare, "bash", "-c", self._boot_script())
            self._shell = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)
        self.init = until(self._booted_init, f"{self.name} boots")
        if self.engine:
            # These are in memory on a real host. The engine would wait for a PID that another process now has.
            for name in ("docker.sock", "docker.pid"):
                (self.directory / name).unlink(missing_ok=True)
            shutil.rmtree(self.directory / "exec", ignore_errors=True)
            self._start_engine()

    def _booted_init(self):
        assert self._shell.poll() is None, f"{self.name} cannot boot: {(self.directory / 'boot.log').read_text()}"
        children = _children(self._shell)
        return children and "\nbooted /run tmpfs " in Path(f"/proc/{children[0]}/mounts").read_text() and children[0]

    def cut_power(self):
        """Take the link down and kill every process at once. A `disk` keeps only what was synced, and the logs."""
        self._unplug()
        if not (self.disk and self.init):
            self._kill_processes()
            return
        logs = {path: path.read_bytes() for path in self.directory.glob("*log")}
        self.disk.cut_power()  # first, because the end of the last process unmounts the pool, which syncs it
        self._kill_processes()
        self.disk.remount()
        for path, content in logs.items():
            with contextlib.suppress(OSError):  # the disk may be full
                path.write_bytes(content)

    def _unplug(self):
        with contextlib.suppress(AssertionError):
            self.network.unplug()

    def _kill_processes(self):
        if self.init:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.init, signal.SIGKILL)
        elif self._shell:
            self._shell.kill()
        for process in filter(None, (self._engine_process, self.process, self._shell)):
            process.send_signal(signal.SIGCONT)
            until(lambda process=process: self._thaw_containers() or process.poll() is not None, f"{self.name} is off")
        if self._shell:
            self._shell.stdin.close()
        self.init = 0
        if not self.disk and self.pool_file.exists():
            pool = self.pool_file.stat()
            release_loop_devices(pool.st_dev, pool.st_ino)

    def shut_down(self):
        """Stop the daemon, then the engine, then the power, as systemd does. Each may have stopped already."""
        with self.showing_shutdown():
            if self.process is not None and not self.has_ended:
                self.stop_daemon()
            if self._engine_process is not None and self._engine_process.poll() is None:
                self.stop_engine()
            self._unplug()
            self._kill_processes()
        if self.disk:
            self.disk.remount()

    @contextlib.contextmanager
    def showing_shutdown(self):
        """Give programs the signs of a shutdown, although the host has no systemd."""
        systemctl, nologin = self.path("/opt/bin/systemctl"), Path(f"/proc/{self.init}/root/run/nologin")
        systemctl.parent.mkdir(parents=True, exist_ok=True)
        systemctl.write_text(STOPPING_SYSTEMCTL)
        systemctl.chmod(0o755)
        nologin.touch()
        try:
            yield
        finally:
            systemctl.unlink()
            if self.init:
                nologin.unlink()

    def _thaw_containers(self):
        """Under cgroup v1, a paused container does not die of SIGKILL until it is thawed."""
        for container in self.directory.glob("docker/containers/*"):
            with contextlib.suppress(OSError):
                Path("/sys/fs/cgroup/freezer/docker", container.name, "freezer.state").write_text("THAWED")

    # Commands

    def environ(self):
        engine = [self.engine.directory / "bin"] if self.engine and self.engine.directory else []
        system = "/opt/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return {
            "HOME": HOME,
            "PATH": ":".join(map(str, (*engine, Path(sys.executable).parent, system))),
            "PYTHONPATH": str(ROOT),
            "DOCKER_HOST": self.docker_url,
            "ORCA_NODE": f"unix:{self.data}/api.sock",
            "COLUMNS": "200",
            **self.env,
        }

    def inside(self, *words):
        """Return a command that runs `words` on this host, in the project directory. They may start with NAME=VALUE."""
        variables = [f"{name}={value}" for name, value in self.environ().items()]
        enter = ("nsenter", "-t", str(self.init), "-n", "-m", "-p")
        return [*enter, "env", "--ignore-environment", f"--chdir={self.project}", *variables, *words]

    def run(self, *command, stdin=""):
        limited = self.inside("timeout", "--verbose", "--kill-after=5", str(WAIT_S), *command)
        done = subprocess.run(limited, input=stdin, capture_output=True, text=True, check=False)
        return Finished(command, done.returncode, done.stdout, done.stderr)

    def orca(self, *words, stdin=""):
        """Run `orca WORDS`. The working tree's command is forked, which saves most of its CPU time."""
        command = [sys.executable, "-m", "orca", *map(str, words)]
        if not self._has_working_tree or not self.init:
            done = self.run(*command, stdin=stdin)
            return Finished(words, done.code, done.out, done.err)

        place = {"cwd": self.project, "env": self.environ(), "host_init": self.init}
        try:
            forked = fork_server.run(command, input=stdin.encode(), timeout=WAIT_S, **place)
        except subprocess.TimeoutExpired as timed_out:
            error_output = f"{timed_out.stderr.decode()}\nkilled after {WAIT_S} s"
            return Finished(words, TIMED_OUT, timed_out.stdout.decode(), error_output)
        return Finished(words, forked.returncode, forked.stdout.decode(), forked.stderr.decode())

    def json(self, *words):
        """Return the output of `orca WORDS --json`, which must succeed."""
        return self.orca(*words, "--json").good().json()

    def deploy(self, text, *options):
        """Send this node a service file with that text, from its `terminal`. The deploy must succeed."""
        terminal = self.terminal
        terminal.path("service.toml").write_text(text)
        return terminal.orca("deploy", "service.toml", *options).good()

    # Engine

    @property
    def docker_url(self):
        return f"unix://{self.directory}/docker.sock"

    def _start_engine(self):
        with (self.directory / "dockerd.log").open("ab") as log:
            command = self.inside(*self.engine.command(self))
            self._engine_process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_engine(self):
        """Wait until the engine, if there is one, responds and has the busybox test image."""

        def responds():
            log = self.directory / "dockerd.log"
            assert self._engine_process.poll() is None, f"the engine on {self.name} exited:\n{log.read_text()[-3000:]}"
            return engine_answers.__wrapped__(self.directory / "docker.sock")

        if self.engine:
            until(responds, f"the engine on {self.name} responds", WAIT_S)
            ensure_image(host=self.docker_url)

    def stop_engine(self):
        """Shut the engine down, which stops its containers."""
        _signal_below(self._engine_process, signal.SIGTERM)
        self._engine_process.wait(WAIT_S)

    def kill_engine(self):
        """End the engine as a crash does. Its containers keep running."""
        _signal_below(self._engine_process, signal.SIGKILL)
        self._engine_process.wait(WAIT_S)

    def start_engine(self):
        self._start_engine()
        self.wait_engine()

    def restart_engine(self):
        self.stop_engine()
        self.start_engine()

    def freeze_engine(self):
        """Make the engine accept connections without responding. Its containers keep running."""
        _signal_below(self._engine_process, signal.SIGSTOP)

    def thaw_engine(self):
        _signal_below(self._engine_process, signal.SIGCONT)

    def docker(self, *arguments, stdin=None):
        return docker(*arguments, stdin=stdin, host=self.docker_url)

    def container_ids(self, service=""):
        """Return the short IDs of the running containers of one service, or of all, newest first."""
        query = json.dumps({"label": [f"orca.service{service and '='}{service}"]}, separators=(",", ":"))
        engine = self.directory / "docker.sock"

        def is_running(entry):
            """Docker keeps listing a container as stopped if its disk was full when it started."""
            if entry["State"] in {"running", "paused"}:
                return True
            return _get_json(engine, f"/containers/{entry['Id']}/json").get("State", {}).get("Running")

        return [
            one["Id"][:12] for one in _get_json(engine, f"/containers/json?all=1&filters={query}") if is_running(one)
        ]

    def containers(self, service=""):
        """Inspect the running containers of one service, or of all."""
        paths = [f"/containers/{one}/json" for one in self.container_ids(service)]
        found = [_get_json(self.directory / "docker.sock", path) for path in paths]
        return [one for one in found if "Id" in one]  # one may have been removed since the listing

    # Daemon

    @property
    def data(self):
        return self.directory / "data"

    @property
    def pool_file(self):
        return self.data / "pool/pool.img"

    @property
    def log(self):
        path = self.directory / "log"
        return path.read_text(errors="replace") if path.exists() else ""

    def logs(self):
        """Return the logs of the daemon and the engine by name."""
        logs = {self.name: self.log}
        engine_log = self.directory / "dockerd.log"
        if engine_log.exists():
            logs[f"{self.name}-dockerd"] = engine_log.read_text(errors="replace")
        return logs

    @property
    def has_ended(self):
        """Whether the daemon was started and has exited."""
        return self.process is not None and self.process.poll() is not None

    def use_transport(self, transport):
        """Configure the next daemon."""
        self.path("/etc/cluster.toml").write_text(f'[network]\ntransport = "{transport}"\n')
        self.options = ("--config", "/etc/cluster.toml")

    def spawn(self, *words, token=""):
        """Start the daemon with `orca WORDS`, and do not wait."""
        options = ["--data-dir", str(self.data), "--name", self.name, "--label", f"zone={self.name}", *self.options]
        options += [] if self.engine else ["--no-docker"]
        command = self.inside(f"ORCA_JOIN_TOKEN={token}", sys.executable, *self.program, *words, *options)
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def send(self, number):
        """Send a signal to the daemon."""
        _signal_below(self.process, number)

    def kill(self):
        self.send(signal.SIGKILL)
        self.process.wait(WAIT_S)

    def stop_daemon(self):
        self.send(signal.SIGTERM)
        assert self.process.wait(WAIT_S) == 0, self.log[-4000:]

    def reload_daemon(self):
        before = self.ask("/v1/node")["started_at_ms"]
        self.send(signal.SIGUSR2)
        until(lambda: self.get("/v1/node").get("started_at_ms", before) != before, f"{self.name} reloads", WAIT_S)

    def ask(self, path):
        """Query the API, which is cheaper to poll than the command line."""
        return _get_json(self.data / "api.sock", path)

    def post(self, path, body):
        """Send `body` to the API as JSON, and return the response's body."""
        return _request_json(self.data / "api.sock", "POST", path, json.dumps(body).encode())

    def get(self, path):
        """Like `ask`, but return {} while the daemon starts."""
        assert not self.has_ended, f"the daemon on {self.name} exited:\n{self.log[-4000:]}"
        try:
            return self.ask(path)
        except OSError:
            return {}

    def request(self, path, address="127.0.0.1"):
        """Return the body of the response to a GET that is sent from this host."""
        return request(self.network, "GET", f"http://{address}{path}").text


def _get_json(socket_path, path):
    return _request_json(socket_path, "GET", path)


def _request_json(socket_path, method, path, body=None):
    connection = http.client.HTTPConnection("localhost")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.settimeout(60)
        connection.sock.connect(str(socket_path))
        connection.request(method, path, body, {"content-type": "application/json"} if body else {})
        with connection.getresponse() as response:
            return json.loads(response.read())


def _children(process):
    return [int(one) for one in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()]


def _signal_below(entering, number):
    """Signal the program that `nsenter` runs. `nsenter` stops itself with its child, and has to be resumed too."""
    for child in _children(entering):
        os.kill(child, number)
    if number is signal.SIGCONT:
        entering.send_signal(number)
