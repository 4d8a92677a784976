"""Run an app's probe on the workstation's network, and remember which writes the app has acknowledged."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
from dataclasses import dataclass

from tests.support import build_cache
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.host import WAIT_S
from tests.support.paths import ROOT

PROGRAM = "tests.system.apps.probe_program"
WRITES_AWAITED = 5


def client_libraries(app):
    """Return a cached directory with the packages that the app's probe imports."""

    def install(directory):
        if app.requirements:
            pip = (sys.executable, "-m", "pip")
            build_cache.run(*pip, "install", "--target", directory, *app.requirements, cwd=directory)

    return build_cache.cached("app-client", (app.requirements, sys.version), install)


@dataclass(frozen=True)
class Address:
    host: str
    port: int


class Client:
    """The user of one installation of an app."""

    def __init__(self, app, network):
        self.acknowledged = []
        self.account = None
        self.has_setting = False
        self._app = app
        # `-S` hides Orca's own dependencies from the client libraries.
        self._command = network.command(sys.executable, "-S", "-m", PROGRAM)
        self._environment = {"PATH": os.environ["PATH"], "PYTHONPATH": f"{client_libraries(app)}:{ROOT}"}

    def set_up(self, address):
        self.account = self._call(address, "set_up")

    def apply_setting(self, address):
        """Follow the app's setting from now on. It promises nothing about earlier writes, so those are forgotten."""
        self.has_setting = True
        self.acknowledged = []
        self._call(address, "apply_setting")

    def measure(self, address, *, is_held):
        return self._call(address, "measure", is_held=is_held)

    def stored(self, address, keys):
        return set(self._call(address, "stored", keys=list(keys)))

    def missing(self, address):
        """Return the acknowledged writes that the app does not have."""
        assert self.acknowledged, "no write was acknowledged"
        return set(self.acknowledged) - self.stored(address, self.acknowledged)

    def forget(self, keys):
        self.acknowledged = [key for key in self.acknowledged if key not in keys]

    def write_some(self, address):
        """Write a few records, and return their keys."""
        count_before = len(self.acknowledged)
        with self.writing(address):
            self.wait_for_writes()
        return set(self.acknowledged[count_before:])

    def wait_for_writes(self):
        wanted = len(self.acknowledged) + WRITES_AWAITED
        wait_for(lambda: len(self.acknowledged) >= wanted, f"{self._app.title} acknowledges writes")

    @contextlib.contextmanager
    def writing(self, address, clients=1):
        """Keep writing during the block. After an error, a client connects again and writes another record."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with (
            tempfile.TemporaryFile("w+") as errors,
            subprocess.Popen(self._command, env=self._environment, stderr=errors, **pipes) as process,
        ):
            process.stdin.write(self._request(address, "write", clients=clients))
            process.stdin.close()
            reader = threading.Thread(target=self._record, args=(process.stdout,))
            reader.start()
            try:
                yield
            except AssertionError as error:
                errors.seek(0)
                error.add_note(f"The last errors of the client of {self._app.title}:\n{errors.read()[-1000:]}")
                raise
            finally:
                process.kill()
                reader.join()

    def _record(self, lines):
        for line in lines:
            self.acknowledged.append(line.strip())

    def _request(self, address, action, **arguments):
        connection = {
            "host": address.host,
            "port": address.port,
            "account": self.account,
            "has_setting": self.has_setting,
        }
        request = {"module": f"{self._app.package}.probe", "connection": connection, "action": action}
        return json.dumps(request | arguments)

    def _call(self, address, action, **arguments):
        request = self._request(address, action, **arguments)
        options = {"env": self._environment, "capture_output": True, "text": True, "timeout": WAIT_S}
        done = subprocess.run(self._command, input=request, check=False, **options)
        assert done.returncode == 0, f"{action} failed for {self._app.title}:\n{done.stderr[-3000:]}"
        return json.loads(done.stdout)
