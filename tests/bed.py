"""Run a shell script against hosts with their own network, disk and Docker engine. Needs root.

The exit code is the script's, or 2 if the set-up fails. Without SCRIPT, the hosts stay up until SIGTERM; add the
printed directory to PATH. Their registry mirror serves postgres:15, redis:7, nginx:stable, python:3.11-slim and
etcd:3. The script gets these commands:

    n1 COMMAND...           run on host n1, in /srv/project (likewise n2, n3)
    laptop COMMAND...       run on the operator's workstation, whose context reaches the nodes over SSH
    client COMMAND...       run in a network namespace outside the cluster
    bed address n1          print the host's address
    bed disk n1             print the host's root directory, as this machine sees it
    bed files laptop        print the directory in which its commands run, likewise
    bed log n1              print the daemon's log
    bed off|on n1           cut the power, which drops unsynced writes; boot and start the daemon
    bed shut-down n1        stop the daemon, the engine and the power in order, as a reboot does
    bed kill|start n1       kill -9 the daemon; start it (further words replace `up`)
    bed restart-engine n1   stop dockerd cleanly and start it again
    bed unplug|plug n1      take the host's link down or up
    bed upgrade n1          replace the host's Orca with the working tree, without a restart
    bed push postgres:15 2  point the mirror's tag at a new build
"""

import argparse
import contextlib
import json
import os
import shlex
import signal
import socketserver
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from tests.support.apps.images import push_app_images
from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.docker_release import current_docker_directory
from tests.support.hosts.engines import Docker
from tests.support.hosts.releases import export_commit, working_tree

CLIENT = """#!{python} -IS
import json, socket, sys
link = socket.socket(socket.AF_UNIX)
link.connect({path!r})
link.sendall(json.dumps(sys.argv[1:]).encode() + b"\\n")
code, text = json.load(link.makefile())
if text:
    print(text, file=sys.stderr if code else sys.stdout)
sys.exit(code)
"""


class UsageError(Exception):
    """A `bed` command names no known action or host."""


class Bed:
    """The commands in `directory`/bin, and the server behind `bed`."""

    def __init__(self, cluster, directory):
        self.cluster, self.bin = cluster, directory / "bin"
        self.bin.mkdir()
        self._write("bed", CLIENT.format(python=sys.executable, path=str(directory / "control")))
        self._write_wrapper("client", cluster.client.command())
        self.machines = {host.name: host for host in (*cluster.hosts, cluster.workstation)}
        for host in self.machines.values():
            self._write_wrapper(host.name, host.inside())
        server = socketserver.ThreadingUnixStreamServer(str(directory / "control"), self._handle)
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def _write(self, name, text):
        partial = self.bin / f".{name}"
        partial.write_text(text)
        partial.chmod(0o755)
        partial.rename(self.bin / name)

    def _write_wrapper(self, name, words):
        self._write(name, f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')

    def _handle(self, connection, *_):
        with connection.makefile() as stream:
            words = json.loads(stream.readline())
        try:
            reply = (0, str(self._perform(*words) or ""))
        except Exception as error:  # noqa: BLE001 - the script must learn of any failure
            reply = (2, f"bed {shlex.join(words)}: {type(error).__name__}: {error}")
        connection.sendall(json.dumps(reply).encode())

    def _perform(self, action="", name="", *words):
        if action == "push":
            return self.cluster.registry.push(name, *words)
        if name not in self.machines:
            raise UsageError(f"no host {name}; choose from {', '.join(self.machines)}")
        host = self.machines[name]
        actions = {
            "address": lambda: host.address,
            "disk": lambda: host.path("/"),
            "files": lambda: host.path("."),
            "log": lambda: host.log,
            "off": host.cut_power,
            "shut-down": host.shut_down,
            "on": lambda: self._power_on(host),
            "kill": host.kill,
            "start": lambda: host.spawn(*(words or ["up"])),
            "restart-engine": host.restart_engine,
            "unplug": host.network.unplug,
            "plug": host.network.plug,
            "upgrade": lambda: host.install(working_tree()),
        }
        if action not in actions:
            raise UsageError(f"no action {action}; choose from push, {', '.join(actions)}")
        return actions[action]()

    def _power_on(self, host):
        host.boot()
        self._write_wrapper(host.name, host.inside())
        host.wait_engine()
        if host is not self.cluster.workstation:
            host.spawn("up")


def engine_directory(text):
    if text == "current":
        return current_docker_directory()
    if not Path(text, "bin/dockerd").exists():
        raise argparse.ArgumentTypeError(f"{text} has no bin/dockerd; give an unpacked release, or `current`")
    return Path(text).resolve()


def parse_arguments():
    parser = argparse.ArgumentParser(
        "python -m tests.bed", None, __doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("script", nargs="?", metavar="SCRIPT")
    parser.add_argument("--hosts", type=int, default=3, metavar="N")
    parser.add_argument("--transport", default="wireguard")
    parser.add_argument("--release", metavar="COMMIT", help="give the servers this commit instead of the working tree")
    parser.add_argument(
        "--engine",
        type=engine_directory,
        metavar="DIRECTORY",
        help="run this unpacked Docker, and ufw, instead of the machine's; `current` is that of the system tests",
    )
    parser.add_argument("--containerd-store", action="store_true", help="use the containerd image store")
    parser.add_argument("--apps", action="store_true", help="also serve the images of tests/support/apps")
    parser.add_argument("--no-cluster", action="store_true", help="boot the hosts but start no daemon")
    arguments = parser.parse_args()
    if arguments.hosts < 1:
        parser.error("--hosts must be at least 1")
    if arguments.script and not Path(arguments.script).exists():
        parser.error(f"{arguments.script} does not exist")
    return arguments


def start_cluster(stack, arguments):
    release = export_commit(arguments.release) if arguments.release else working_tree()
    engines = [Docker(arguments.engine, arguments.containerd_store)] * arguments.hosts
    cluster = stack.enter_context(powered_off_cluster(engines, has_registry=True, has_disks=True, has_workstation=True))
    if arguments.apps:
        push_app_images(cluster.registry)
    cluster.provision(cluster.hosts, release)
    if arguments.transport != "wireguard":  # the default, and the first release rejects the key
        for host in cluster.hosts:
            host.use_transport(arguments.transport)
    if arguments.no_cluster:
        cluster.workstation.use_cluster(cluster.hosts)
    else:
        cluster.form()
    return cluster


def main():
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="orca-bed-")))
        try:
            bed = Bed(start_cluster(stack, arguments), directory)
        except (AssertionError, OSError, subprocess.SubprocessError) as error:
            print(f"set-up failed: {str(error)[:2000]}", file=sys.stderr)
            return 2
        if not arguments.script:
            print(f"ready: pid {os.getpid()}, commands in {bed.bin}", flush=True)
            while True:
                signal.pause()
        environ = {**os.environ, "PATH": f"{bed.bin}:{os.environ['PATH']}"}
        script = subprocess.Popen(["bash", arguments.script], env=environ, stdin=subprocess.DEVNULL)
        stack.callback(script.terminate)
        return script.wait()


if __name__ == "__main__":
    sys.exit(main())
