"""Test hosts as a provider delivers them: systemd, sshd and Docker, but no Orca. And a laptop that reaches them."""

import contextlib
import functools
import os
import shlex
import shutil
import subprocess
import sys
import uuid
from pathlib import Path

import psutil
from uv import find_uv_bin

from tests.support.bundles import dependency_archives, input_mirror
from tests.support.constraints import BUILD, NODE
from tests.support.hosts.cluster import Cluster, powered_off_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import BOOT_ID, HOME, INSTALLATION, SHARED, Host
from tests.support.hosts.releases import working_tree
from tests.support.images import engine_answers, ensure_image
from tests.support.other_systems import simulate
from tests.support.paths import ROOT
from tests.support.wheels import node_wheels, pip_conf
from tests.system.systemd_host import DENIED, HIDDEN_TARGETS, UNITS, cgroup_root

USER, PASSWORD = "alice", "it's $(a) \\secret"
"""A user whose sudo needs that password. The user `deploy` needs none."""
DEVICES = {
    "null": (1, 3),
    "zero": (1, 5),
    "full": (1, 7),
    "random": (1, 8),
    "urandom": (1, 9),
    "tty": (5, 0),
    "net/tun": (10, 200),
    "loop-control": (10, 237),
}
LOOP_DEVICES = 64
"""A pool needs one, and the kernel numbers them for all hosts of all tests."""
FILES = {
    "/etc/passwd": "root:x:0:0::/root:/bin/bash\nsshd:x:100:100::/run/sshd:/bin/false\n"
    f"{USER}:x:1500:100::/tmp:/bin/sh\ndeploy:x:1501:100::/tmp:/bin/sh\n",
    "/etc/group": "root:x:0:\nusers:x:100:\ndocker:x:101:\n",
    "/etc/shadow": "".join(f"{name}:*:20000::::::\n" for name in ("root", USER, "deploy")),
    "/etc/login.defs": "",
    "/etc/nsswitch.conf": "passwd: files\ngroup: files\nshadow: files\nhosts: files\n",
    "/etc/sudoers": f"Defaults secure_path=/usr/local/bin:/usr/sbin:/usr/bin\n{USER} ALL=(ALL) ALL\n"
    "deploy ALL=(ALL) NOPASSWD: ALL\n",
    "/etc/pam.d/other": "auth required pam_unix.so nodelay\naccount required pam_permit.so\n"
    "session required pam_permit.so\n",
    "/etc/ssh/sshd_config": "HostKey /etc/ssh/key\nAuthorizedKeysFile /etc/ssh/key.pub\nPasswordAuthentication no\n",
    "/etc/systemd/system/ssh.service": "[Service]\nType=notify\nRuntimeDirectory=sshd\nExecStart=/usr/sbin/sshd -D\n",
}
COMPILERS = ("gcc", "g++", "cmake", "make")
APT_GET = '#!/bin/sh\ncase "$* " in install*" {package} "*) umount /usr/bin/{package} /bin/{package} ;; esac\n'
DOCKER_UNIT = "[Service]\nType=notify\nTimeoutStartSec=0\nDelegate=yes\nKillMode=process\nExecStart={}\n"


@functools.cache
def laptop_wheels(lock=NODE):
    return node_wheels(lock=ROOT / lock)


@functools.cache
def server_wheels(lock):
    """Return the wheels of an earlier release, for the host's own Python."""
    return node_wheels("/usr/bin/python3", lock)


class Server(Host):
    """Its systemd is confined like that of a `SystemdHost`. It has no Python, no compiler and no package index."""

    _has_python = False

    @property
    def hostname(self):
        return f"{self.name}.example.com"

    @property
    def data(self):
        return self.path("/var/lib/orca")

    @property
    def log(self):
        return self.run("journalctl", "--no-pager", "-u", "orca").out if self.init else ""

    def logs(self):
        journal = self.run("journalctl", "--no-pager").out if self.init else ""
        return {self.name: self.log, f"{self.name}-journal": journal}

    @property
    def _cgroup(self):
        return cgroup_root() / self.network.name

    def environ(self):
        return {"HOME": "/root", "PATH": "/usr/local/bin:/usr/sbin:/usr/bin"}

    def inside(self, *words):
        program, *rest = super().inside(*words)
        return [program, "--uts", "--cgroup", *rest]

    def orca(self, *words, stdin=""):
        return self.run("orca", *words, stdin=stdin)

    def write(self, path, text):
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)

    def format_disk(self):
        super().format_disk()
        options = ("-H", "unix:///var/run/docker.sock", "--exec-opt", "native.cgroupdriver=cgroupfs")
        own = {
            "/etc/hostname": self.name,
            "/etc/machine-id": f"{uuid.uuid4().hex}\n",
            "/etc/systemd/system/docker.service": DOCKER_UNIT.format(
                shlex.join((*self.engine.command(self), *options))
            ),
        }
        for path, text in (FILES | own).items():
            self.write(path, text)
        wanted = self.path("/etc/systemd/system/multi-user.target.wants")
        wanted.mkdir()
        for unit in (f"{UNITS}/systemd-journald.service", "../ssh.service", "../docker.service"):
            (wanted / Path(unit).name).symlink_to(unit)
        shutil.copytree(self.engine.directory / "bin", self.path("/var/local/bin"), symlinks=True)
        self.path("/root/.docker/cli-plugins").mkdir(parents=True)
        self.path("/root/.docker/cli-plugins/docker-buildx").symlink_to("/usr/local/bin/docker-buildx")

    def _hidden_programs(self):
        names = COMPILERS if self._has_python else (*COMPILERS, "python3")
        found = {Path("/usr/bin", name).resolve() for name in names if Path("/usr/bin", name).exists()}
        return [f"{directory}/{path.name}" for path in found for directory in ("/usr/bin", "/bin")]  # separate mounts

    def set_python(self, *, is_installed):
        """Add or remove the system's Python. Processes that run it go on, as after apt has deleted it."""
        name = Path("/usr/bin/python3").resolve().name
        for program in (f"/usr/bin/{name}", f"/bin/{name}"):
            command = ("umount", program) if is_installed else ("mount", "--bind", "/dev/null", program)
            self.run(*command).good()
        self._has_python = is_installed

    def use_sudo_rs(self):
        """Put sudo-rs before the original on the PATH, as Ubuntu 26.04 does."""
        shutil.copy(self.engine.directory / "bin/sudo-rs", self.path("/var/local/bin/sudo"))
        self.path("/var/local/bin/sudo").chmod(0o4755)

    @contextlib.contextmanager
    def lacking(self, package):
        """Hide the program of that name until `apt-get install` names it. The real /usr is shared and read-only."""
        self.write("/var/local/bin/apt-get", APT_GET.format(package=package))
        self.path("/var/local/bin/apt-get").chmod(0o755)
        self.path("/var/cache").mkdir(exist_ok=True)
        for directory in ("/usr/bin", "/bin"):  # separate mounts here
            self.run("mount", "--bind", "/dev/null", f"{directory}/{package}").good()
        yield
        self.path("/var/local/bin/apt-get").unlink()

    def _boot_script(self):
        root, bind = self.path("/"), self._mount

        def mount(kind, options, target):
            return (*bind(options, kind, target), "-t", kind)

        hidden = [f"{UNITS}/{target}.target.wants" for target in HIDDEN_TARGETS]
        commands = [
            ("set", "-e"),
            ("mount", "--bind", root, root),
            *(mount("tmpfs", "mode=755", path) for path in ("/run", "/dev", "/dev/shm", "/dev/net")),
            *(bind("bind,ro", path) for path in (*SHARED, self.engine.directory) if Path(path).is_dir()),
            *(
                mount("tmpfs", "ro", one)
                for path in hidden
                for one in (path, path[len("/usr") :])
                if Path(one).is_dir()
            ),
            bind("bind", self.path("/var/local"), "/usr/local"),
            ("mount", "-o", "remount,bind,suid", root / "usr/local"),
            *(("mount", "--bind", "/dev/null", self.path(program)) for program in self._hidden_programs()),
            bind("bind", self.directory),
            *(("mknod", "-m", "666", root / "dev" / name, "c", *numbers) for name, numbers in DEVICES.items()),
            *(("mknod", root / f"dev/loop{number}", "b", 7, number) for number in range(LOOP_DEVICES)),
            mount("proc", "rw", "/proc"),
            *([("mount", "--bind", self._write_boot_id(), self.path(BOOT_ID))] if self.disk else ()),
            bind("bind", root / "proc/sys/net", "/proc/sys/net"),
            bind("rbind", root / "proc/sys", "/proc/sys"),
            ("mount", "-o", "remount,bind,ro", root / "proc/sys"),
            mount("sysfs", "ro", "/sys"),
            bind("bind", "/sys/devices/virtual/block"),  # a node changes the settings of its loop device
            mount("cgroup2", "rw", "/sys/fs/cgroup"),
            ("cd", root),
            ("pivot_root", ".", "old-root"),
            ("umount", "--lazy", "/old-root"),
            (
                *("exec", "setpriv", "--bounding-set=" + ",".join(f"-{name}" for name in DENIED)),
                *("env", "--ignore-environment", "container=orca-test", "/lib/systemd/systemd"),
                "--unit=multi-user.target",
            ),
        ]
        return "; ".join(shlex.join(map(str, command)) for command in commands)

    def boot(self):
        self.network.remove_container_links()
        self.network.plug()
        (self.directory / "docker.pid").unlink(missing_ok=True)
        shutil.rmtree(self.directory / "exec", ignore_errors=True)
        self._cgroup.mkdir()
        enter = ("sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec setpriv --pdeathsig KILL "$@"', self._cgroup)
        unshare = ("unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child")
        with (self.directory / "boot.log").open("wb") as log:
            command = self.network.command(*enter, *unshare, "sh", "-c", self._boot_script())
            self._shell = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)
        self.init = wait_for(self._booted_init, f"{self.name} boots")

    def _booted_init(self):
        assert self._shell.poll() is None, f"{self.name} cannot boot: {(self.directory / 'boot.log').read_text()}"
        return next((one.pid for one in psutil.Process(self._shell.pid).children() if one.name() == "systemd"), 0)

    def wait_engine(self):
        wait_for(lambda: self.run("systemctl", "is-active", "multi-user.target").code == 0, f"{self.name} has booted")
        assert engine_answers.__wrapped__(self.directory / "docker.sock"), self.run("journalctl", "-n", "40")
        ensure_image(host=self.docker_url)

    @property
    def has_halted(self):
        """Whether systemd has finished a shutdown or a reboot. Either ends its namespace, until the next `boot`."""
        return self._shell.poll() is not None

    def shut_down(self):
        self.run("systemctl", "--no-block", "poweroff")
        wait_for(lambda: self.has_halted, f"{self.name} shuts down")
        self.cut_power()

    def cut_power(self):
        super().cut_power()
        if self._cgroup.exists():
            wait_for(lambda: "populated 0" in (self._cgroup / "cgroup.events").read_text(), f"{self.name} is off")
            for directory, _, _ in os.walk(self._cgroup, topdown=False):
                Path(directory).rmdir()


def running_python(host):
    """Return the interpreter of the host's daemon, which must be the one that the unit would start."""
    script = "cat /proc/$(systemctl show -P MainPID orca)/cmdline"
    python = host.run("sh", "-c", script).good().out.partition("\0")[0]
    assert python in host.run("systemctl", "show", "-P", "ExecStart", "orca").out
    return python


class Laptop(Host):
    """Has an SSH key, uv and a clone of Orca. Its `orca` is the one that uv installs, and takes the host for a Mac.

    Local mirrors stand in for PyPI and conda-forge.
    """

    def environ(self):
        inherited = {name: value for name, value in super().environ().items() if name != "ORCA_NODE"}
        own = {"PATH": f"{HOME}/.local/bin:/usr/sbin:/usr/bin:{sys.base_prefix}/bin", "PYTHONPATH": "/opt/macos"}
        own["CONDA_CHANNEL_ALIAS"] = "file:///srv/mirror"
        return inherited | own

    def orca(self, *words, stdin=""):
        return self.run("orca", *words, stdin=stdin)

    def keep_parts(self, archives):
        """Put these parts of a release into its cache, so that no command spends its time limit on assembling them."""
        cache = self.path(f"{HOME}/.cache/orca/parts")
        cache.mkdir(parents=True, exist_ok=True)
        for archive in archives:
            shutil.copy(archive, cache)

    def install(self, release):
        super().install(release)
        clone = self.path(INSTALLATION)
        (clone / "node/api/dashboard/manual.zip").unlink(missing_ok=True)
        subprocess.run(["cp", "-a", "pyproject.toml", "README.md", ".mkdocs", clone], cwd=release, check=True)
        simulate("macos", self.path("/opt/macos"))

        for lock in (NODE, BUILD):
            shutil.copytree(laptop_wheels(lock), self.path("/srv/wheels"), dirs_exist_ok=True)
        shutil.copytree(input_mirror(), self.path("/srv/mirror"))
        self.path("/etc/pip.conf").write_text(pip_conf("/srv/mirror"))
        self.path("/etc/uv").mkdir()
        self.path("/etc/uv/uv.toml").write_text('no-index = true\nfind-links = ["/srv/wheels"]\n')
        self.path(f"{HOME}/.local/bin").mkdir(parents=True)
        self.path(f"{HOME}/.local/bin/uv").symlink_to(find_uv_bin())


@contextlib.contextmanager
def fresh_servers(count, *, last_kind=Server, has_disks=False, has_parts=True):
    """Yield a laptop and booted servers. All know each other by name, and the client's namespace as ca.example.com.

    Without `has_parts`, the laptop assembles Python and the dependencies for the servers, as a new user's does.
    """
    engines, kinds = [*[current_docker()] * count, None], [*[Server] * (count - 1), last_kind, Laptop]
    with powered_off_cluster(engines, has_registry=True, has_disks=has_disks, kinds=kinds) as made:
        *servers, laptop = made.hosts
        made.provision([laptop], working_tree())
        if has_parts:
            laptop.keep_parts(dependency_archives())
        key = laptop.path("/root/.ssh/id_ed25519")
        key.parent.mkdir()
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        public = key.with_suffix(".pub").read_text()
        key.with_name("known_hosts").write_text(f"* {public}")
        names = f"127.0.0.1 localhost\n{made.client.address} ca.example.com\n"
        names += "".join(f"{one.address} {one.hostname} {one.name}\n" for one in servers)
        laptop.path("/etc/hosts").write_text(names)
        for server in servers:
            server.format_disk()
            server.write("/etc/hosts", names)
            server.write("/etc/ssh/key.pub", public)
            shutil.copy(key, server.path("/etc/ssh/key"))
            server.boot()
        for server in servers:
            server.wait_engine()
            server.run("chpasswd", "--crypt-method", "SHA512", stdin=f"{USER}:{PASSWORD}\n").good()
        yield laptop, Cluster(servers, made.client, made.registry, laptop)
