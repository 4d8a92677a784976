"""Start `python -m MODULE` by forking a process that has already imported Orca.

Imports take most of the CPU time of a command or of a daemon's start, and the tests start thousands.
The result is still a separate process with its own environment, working directory, streams, signals and exit code.
Tests that use `subprocess` directly, such as those of the wheel and the demo, cover the cold start.
"""

import atexit
import contextlib
import ctypes
import functools
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from orca.cli.subcommands import SUBCOMMANDS
from tests.support.paths import ROOT

PRELOADED = (
    *(one.module for one in SUBCOMMANDS),
    *(f"orca.commands.{name}" for name in ("deploy", "events", "exec", "logs", "plan", "ps", "remove", "status")),
    *(f"orca.cli.{name}" for name in ("main", "output.progress", "output.response_tables")),
    *(f"orca.cli.services.{name}" for name in ("deploy_input", "plan_diff")),
    *(f"orca.specs.{name}" for name in ("compose.project", "file_loader", "service_file")),
    *("docker", "node.agent.main", "node.cluster.pki.join_client", "orca.client.synchronous_reads", "wasmtime"),
)
REQUEST_BYTES_MAX = 2**20
HOST_NAMESPACES = ("net", "pid", "mnt")
PR_SET_PDEATHSIG = 1
SYS_PIDFD_OPEN = 434
_server_lock = threading.Lock()


class ForkedProcess:
    """The part of `subprocess.Popen` that the tests use. The streams are open files.

    With `host_init`, the process runs on the test host whose first process has that PID. The host must have the
    working tree installed, because the modules that are already imported come from there.
    """

    def __init__(self, command, *, cwd, env, stdout, stderr, stdin=None, host_init=0):
        assert command[:2] == [sys.executable, "-m"], command
        self.args, self.returncode = command, None
        request = json.dumps({"command": command, "cwd": str(cwd), "env": dict(env), "host_init": host_init}).encode()
        self._status, remote = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with remote, Path(os.devnull).open("rb") as nothing:
            descriptors = [one.fileno() for one in (remote, stdin or nothing, stdout, stderr)]
            with _server_lock:
                socket.send_fds(_server(), [request], descriptors)
        self.pid = int(self._status.recv(32))

    def __del__(self):
        self._status.close()

    def poll(self):
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout=None):
        if self.returncode is None:
            if not select.select([self._status], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired(self.args, timeout)
            self.returncode = int(self._status.recv(32, socket.MSG_PEEK))
        return self.returncode

    def send_signal(self, number):
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self):
        self.send_signal(signal.SIGKILL)


def popen(command, *, env, **options):
    """Replace `subprocess.Popen`. A process that runs another release of Orca cannot be forked."""
    is_this_release = env.get("PYTHONPATH") in (os.environ.get("PYTHONPATH"), str(ROOT))
    return (ForkedProcess if is_this_release else subprocess.Popen)(command, env=env, **options)


def run(command, *, input, timeout, cwd, env, host_init=0):  # noqa: A002 - as in `subprocess.run`
    """Run a command and capture its output. After `timeout` seconds it is killed, and `TimeoutExpired` is raised."""
    (stdin, feed), (out, stdout), (err, stderr) = (_pipe() for _ in range(3))
    with stdin, stdout, stderr:
        process = ForkedProcess(
            command, cwd=cwd, env=env, stdin=stdin, stdout=stdout, stderr=stderr, host_init=host_init
        )

    def write():
        with contextlib.suppress(BrokenPipeError), feed:
            feed.write(input)

    with out, err, ThreadPoolExecutor(3) as pool:
        _, *outputs = map(pool.submit, (write, out.read, err.read))
        try:
            process.wait(timeout)
        except subprocess.TimeoutExpired as timed_out:
            process.kill()
            timed_out.stdout, timed_out.stderr = (one.result() for one in outputs)
            raise
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, *(one.result() for one in outputs))


def _pipe():
    return map(open, os.pipe(), ("rb", "wb"))


@functools.cache
def _server():
    """Start this process's server, which exits when the returned socket is closed."""
    local, remote = socket.socketpair(type=socket.SOCK_SEQPACKET)
    environ = {key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"}
    with remote:
        process = subprocess.Popen([sys.executable, "-m", __name__], stdin=remote, cwd=ROOT, env=environ)
    atexit.register(process.wait)
    atexit.register(local.close)
    return local


def _serve():
    """Report the PID and later the exit code of each child. Return only in a child, with its request."""
    control, children = socket.socket(fileno=os.dup(0)), {}
    while True:
        for ready in select.select([control, *children], [], [])[0]:
            if ready is not control:
                pid, status = children.pop(ready)
                os.close(ready)
                with status, contextlib.suppress(OSError):
                    status.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
                continue
            request, descriptors, _, _ = socket.recv_fds(control, REQUEST_BYTES_MAX, 4)
            if not request:
                os._exit(0)
            status, streams = socket.socket(fileno=descriptors[0]), descriptors[1:]
            pid = os.fork()
            for number, descriptor in enumerate(streams):
                if not pid:
                    os.dup2(descriptor, number)
                os.close(descriptor)
            if not pid:
                for one in (control.detach(), status.detach(), *children, *(s.detach() for _, s in children.values())):
                    os.close(one)
                return json.loads(request)
            children[_open_pidfd(pid)] = pid, status
            status.send(b"%d" % pid)


def _open_pidfd(pid):
    """Do what `os.pidfd_open` does, which conda-forge's Python lacks."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(SYS_PIDFD_OPEN, pid, 0)
    assert descriptor >= 0, os.strerror(ctypes.get_errno())
    return descriptor


def _enter_host(init):
    """Continue in a new process inside the namespaces of the process `init`, as a child of `nsenter` does."""
    # All are opened first, because the machine's /proc is out of sight once the mount namespace has changed.
    descriptors = [os.open(f"/proc/{init}/ns/{kind}", os.O_RDONLY) for kind in HOST_NAMESPACES]
    for descriptor in descriptors:
        os.setns(descriptor)
        os.close(descriptor)

    # A PID namespace applies only to children. This process stays behind to pass on the child's exit code.
    child = os.fork()
    if child:
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        os._exit(code if code >= 0 else 128 - code)

    # The test knows only the parent's PID, so killing the parent has to end the command too.
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def _run_module(command, cwd, env, host_init):
    """Do what the interpreter does for `command`, except for tearing down its modules. Return the exit code."""
    if host_init:
        _enter_host(host_init)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    tempfile.tempdir = None
    sys.orig_argv, sys.argv = command, command[2:]
    sys.stdin = sys.__stdin__ = os.fdopen(0, "r", closefd=False)
    sys.stdout = sys.__stdout__ = os.fdopen(1, "w", closefd=False)
    sys.stderr = sys.__stderr__ = os.fdopen(2, "w", buffering=1, errors="backslashreplace", closefd=False)
    code = 0
    try:
        runpy.run_module(command[2], run_name="__main__")
    except SystemExit as exit_request:
        code = exit_request.code or 0
    except BaseException:  # noqa: BLE001 - reported as the interpreter does
        traceback.print_exc()
        code = 1
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    return code


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # after Ctrl-C the tests still need the server to clean up
    for name in PRELOADED:
        importlib.import_module(name)
    assert threading.active_count() == 1, "an import started a thread, which a fork would lose"
    gc.freeze()  # collections in the children would otherwise copy every page
    os._exit(_run_module(**_serve()))
