"""`orca demo --keep` leaves a working node, and prints a command that removes it."""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.support.http_client import fetch
from tests.support.image_app import list_images
from tests.support.images import docker
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = pytest.mark.long


class Kept:
    """The shell of a user who runs the demo."""

    def __init__(self, home: Path, **environ: str) -> None:
        self.home = home
        program = home / "bin" / "orca"
        program.parent.mkdir()
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m orca "$@"\n')
        program.chmod(0o755)
        path = f"{program.parent}:{os.environ['PATH']}"
        self.environ = {**os.environ, "PATH": path, "PYTHONPATH": str(ROOT), "TMPDIR": str(home), **environ}

    def run(self, line: str) -> str:
        """Run a command line that must succeed, and return its output."""
        done = subprocess.run(
            ["sh", "-c", line], capture_output=True, text=True, timeout=150, env=self.environ, check=False, cwd=ROOT
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def processes(self) -> list[int]:
        """Return the PIDs of the nodes whose data directory is below `home`."""
        found = []
        for process in psutil.process_iter(["pid", "cmdline"]):
            if any(str(self.home) in part for part in process.info["cmdline"] or ()):
                found.append(process.info["pid"])
        return found

    def assert_nothing_is_left(self) -> None:
        until(lambda: not self.processes(), "the node has ended")
        assert [one.name for one in self.home.iterdir()] == ["bin"]


@contextmanager
def kept_in_a_home(**environ: str) -> Iterator[Kept]:
    home = Path(tempfile.mkdtemp(prefix="orca-kept-"))
    kept = Kept(home, **environ)
    try:
        yield kept
    finally:
        for number in kept.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(number, signal.SIGKILL)
        shutil.rmtree(home, ignore_errors=True)


def test_kept_node_without_docker_responds_and_stops_as_documented() -> None:
    with kept_in_a_home(DOCKER_HOST="unix:///nowhere/docker.sock") as kept:
        reported = json.loads(kept.run("orca --json demo --keep"))
        node = reported["node"]
        assert set(reported) == {"answers", "healed_s", "status", "node"}
        assert kept.processes() == [node["process"]]
        kept.environ["ORCA_NODE"] = node["api"]
        status = json.loads(kept.run("orca --json status"))
        assert [one["id"] for one in status["services"]] == ["default/hello"]
        port = status["nodes"][0]["ingress"][0]["port"]
        assert "Hello from Orca!" in fetch(port, "GET", "/hello").text
        kept.run(node["end"])
        kept.assert_nothing_is_left()


@pytest.mark.docker
def test_kept_node_with_a_container_responds_and_stops_as_documented() -> None:
    with kept_in_a_home() as kept:
        output = kept.run("orca demo --keep")
        export_line = re.search(r"export (ORCA_NODE)=(\S+); orca status", output)
        ending = re.search(r"to clean up: (.*)", output)
        proxy = re.search(r"proxy http://127\.0\.0\.1:(\d+)", output)
        assert export_line is not None, output
        assert ending is not None, output
        assert proxy is not None, output
        kept.environ[export_line[1]] = export_line[2]
        status = json.loads(kept.run("orca --json status"))
        cluster = status["cluster"]
        assert {one["id"]: one["ready"] for one in status["services"]} == {"default/hello": 2, "default/box": 1}
        assert fetch(int(proxy[1]), "GET", "/", headers={"host": "box.example"}).status == 200
        image = next(one["workload"] for one in status["services"] if one["name"] == "box")
        running = docker("ps", "--filter", f"label=orca.cluster={cluster}", "--format", "{{.Image}}")
        assert running == list_images("-q", image)
        assert image.startswith("orca-demo-")
        kept.run(ending[1])
        kept.assert_nothing_is_left()
        for kind in ("ps -aq", "network ls -q", "volume ls -q"):
            assert docker(*kind.split(), "--filter", f"label=orca.cluster={cluster}") == "", kind
        assert list_images("-q", image) == ""
        assert cluster not in list_images("--format", "{{.Repository}}")
