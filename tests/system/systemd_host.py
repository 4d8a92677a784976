"""A host that runs the real systemd as process 1, in its own namespaces and control group.

It has its own /etc, /var, /run, /dev and network, and shares only the programs, read-only. The early boot units are
hidden. /sys and /proc/sys are read-only, apart from its own network's settings, so that it changes nothing in the
kernel that it shares with this machine.
"""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil

from tests.support import failure_logs
from tests.support.commands import Finished
from tests.support.paths import ROOT
from tests.support.waiting import PATIENCE_S, until

USER, USER_ID = "alice", 1500
PROGRAMS = ("systemctl", "dbus-daemon", "unshare", "nsenter", "setpriv", "pivot_root", "curl")
SHARED = ("/usr", "/etc/alternatives")
UNITS = "/usr/lib/systemd/system"
DENIED = ("sys_boot", "sys_module", "sys_time", "sys_rawio", "audit_control", "audit_read", "syslog")
HIDDEN_TARGETS = ("sysinit", "local-fs", "sockets", "timers", "multi-user")
STARTED = (
    "systemd-journald.service",
    "systemd-journal-flush.service",
    "dbus.socket",
    "dbus.service",
    "systemd-logind.service",
)
FILES = {
    "/etc/passwd": "root:x:0:0::/root:/bin/sh\nmessagebus:x:100:100::/:/bin/false\n"
    f"{USER}:x:{USER_ID}:{USER_ID}::/home/{USER}:/bin/sh\n",
    "/etc/group": f"root:x:0:\nmessagebus:x:100:\ndocker:x:101:\nsystemd-journal:x:102:\n{USER}:x:{USER_ID}:\n",
    "/etc/hosts": "127.0.0.1 localhost orca-host\n",
    "/etc/hostname": "orca-host\n",
    "/etc/machine-id": "5f0c1d2e3a4b4c6d8e9f0a1b2c3d4e5f\n",
    "/etc/pam.d/systemd-user": "account required pam_permit.so\nsession optional pam_systemd.so\n",
}


def cgroup_root():
    return next((Path(one.mountpoint) for one in psutil.disk_partitions(all=True) if one.fstype == "cgroup2"), None)


def why_no_systemd_host():
    if os.geteuid() != 0 or cgroup_root() is None:
        return "needs root and a cgroup2 file system"
    missing = [program for program in PROGRAMS if not shutil.which(program)]
    return f"needs {', '.join(missing)}" if missing else ""


class SystemdHost:
    def __init__(self, directory, cgroup):
        self.directory, self.cgroup = directory, cgroup
        self.process = None
        self.init = 0
        for name in ("/root", "/srv", "/tmp", "/var/tmp", "/var/log/journal", "/old-root", f"/home/{USER}"):
            self.path(name).mkdir(parents=True)
        self.path("/tmp").chmod(0o1777)
        for name in ("bin", "sbin", "lib", "lib64"):
            self.path(name).symlink_to(f"usr/{name}")
        self.path("/var/run").symlink_to("../run")
        os.chown(self.path(f"/home/{USER}"), USER_ID, USER_ID)
        for name, text in FILES.items():
            self.write(name, text)
        for name in ("ld.so.cache", "os-release", "protocols"):
            shutil.copy(Path("/etc", name), self.path("/etc"))
        wanted = self.path("/etc/systemd/system/multi-user.target.wants")
        wanted.mkdir(parents=True)
        for unit in STARTED:
            (wanted / unit).symlink_to(f"{UNITS}/{unit}")

    def path(self, path):
        """Translate a path on this host for the test process."""
        return self.directory / "root" / path.lstrip("/")

    def write(self, path, text):
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)

    def _boot_script(self):
        root = self.path("/")

        def mount(options, source, target=None, kind="none"):
            return ("mount", "-t", kind, "-o", f"{options},X-mount.mkdir", source, self.path(str(target or source)))

        devices = {"null": (1, 3), "zero": (1, 5), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0)}
        hidden = [f"{UNITS}/{target}.target.wants" for target in HIDDEN_TARGETS]
        hidden.append("/usr/share/dbus-1/system-services")  # such as polkit, which only some machines have
        commands = [
            ("set", "-e"),
            ("mount", "--bind", root, root),
            *(mount("mode=755", "tmpfs", path, "tmpfs") for path in ("/run", "/dev", "/dev/shm")),
            *(mount("bind,ro", path) for path in (*SHARED, sys.base_prefix, sys.prefix, ROOT) if Path(path).is_dir()),
            *(mount("ro", "tmpfs", path, "tmpfs") for path in hidden if Path(path).is_dir()),
            *(("mknod", "-m", "666", root / "dev" / name, "c", *numbers) for name, numbers in devices.items()),
            mount("rw", "proc", "/proc", "proc"),
            mount("bind,ro", root / "proc/sys", "/proc/sys"),
            # These settings belong to the host's own network. If the kernel has IPv6, Docker needs to change them.
            mount("bind", "/proc/sys/net"),
            mount("ro", "sysfs", "/sys", "sysfs"),
            mount("rw", "cgroup2", "/sys/fs/cgroup", "cgroup2"),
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
        namespaces = ("--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child")
        enter = 'echo $$ > "$0/cgroup.procs" && exec "$@"'
        command = ["sh", "-c", enter, self.cgroup, "unshare", *namespaces, "sh", "-c", self._boot_script()]
        with (self.directory / "console").open("ab") as console:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=console, stderr=console)

        def find_init():
            assert self.process.poll() is None, (self.directory / "console").read_text()
            return [one.pid for one in psutil.Process(self.process.pid).children() if one.name() == "systemd"]

        (self.init,) = until(find_init, "systemd runs")
        until(lambda: self.run("systemctl", "is-active", "multi-user.target").code == 0, "the host has booted")

    def reboot(self):
        self.run("systemctl", "poweroff")
        self.process.wait(PATIENCE_S)
        self.remove_cgroups()
        self.cgroup.mkdir()
        self.boot()

    def cut_power(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        self.remove_cgroups()

    def remove_cgroups(self):
        until(lambda: "populated 0" in (self.cgroup / "cgroup.events").read_text(), "the host's processes exit")
        for directory, _, _ in os.walk(self.cgroup, topdown=False):
            Path(directory).rmdir()

    def command(self, *words, user="root", **variables):
        """Return the command line that runs `words` on this host, in /srv."""
        home, uid = ("/root", 0) if user == "root" else (f"/home/{user}", USER_ID)
        environ = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": home, "PYTHONPATH": ROOT, **variables}
        return [
            *("nsenter", "--all", f"--target={self.init}", f"--setuid={uid}", f"--setgid={uid}"),
            *("env", "--ignore-environment", "--chdir=/srv", *(f"{name}={value}" for name, value in environ.items())),
            *words,
        ]

    def run(self, *words, **settings):
        command = self.command(*words, **settings)
        done = subprocess.run(command, input="", capture_output=True, text=True, timeout=3 * PATIENCE_S, check=False)
        return Finished(words, done.returncode, done.stdout, done.stderr)

    def orca(self, *words, **settings):
        return self.run(sys.executable, "-m", "orca", *words, **settings)

    def show(self, name, unit="orca"):
        """Return a property of a system unit."""
        return self.run("systemctl", "show", "--value", f"--property={name}", unit).good().out.strip()

    def journal(self):
        return self.run("journalctl", "--no-pager", "--output=cat").out


@contextlib.contextmanager
def booted_host():
    with tempfile.TemporaryDirectory(prefix="orca-systemd-") as directory:
        cgroup = cgroup_root() / Path(directory).name
        host = SystemdHost(Path(directory), cgroup)
        cgroup.mkdir()
        try:
            with failure_logs.collecting(lambda: {"journal": host.journal()} if host.init else {}):
                host.boot()
                yield host
        finally:
            host.cut_power()
