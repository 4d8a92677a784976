"""A demo node: a child process with free ports and a temporary directory."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from orca.cli.demos.ports import free_port
from orca.client import NodeAddress, open_client
from orca.errors import NodeUnreachableError, NotAvailableError, OrcaError, PeerProtocolError
from orca.http import Connect, HttpClient, HttpReply, tcp_connector
from orca.model.images.references import HOLD_REGISTRY

UP_S_MAX: Final = 180.0
"""The first start after an installation may compile every module, which takes over 30 s on a slow or busy machine.
A node that exits is reported at once."""
STOP_S_MAX: Final = 20.0
LOG_LINES: Final = 15
_POLL_S: Final = 0.1
_REQUEST_S_MAX: Final = 5.0


class DemoNode:
    """Directory, ports and process of one demo node, which can be killed and restarted.

    By default it forms a single-node cluster. With `has_peers` it is reachable by other nodes and can `join` them.
    """

    def __init__(self, http_port: int | None, *, name: str = "demo", has_peers: bool = False) -> None:
        self.name = name
        self.directory = Path(tempfile.mkdtemp(prefix="orca-demo-"))
        self.log_file = self.directory / "node.log"
        self.data_dir = self.directory / "data"
        self.api_port = free_port()
        self.http_port = http_port or free_port()
        self.https_port = free_port()
        self.gossip_port, self.mesh_port = (free_port(), free_port()) if has_peers else (0, 0)
        self.process: trio.Process | None = None
        self._peer = self._token = ""

    def join(self, peer: DemoNode, token: str) -> None:
        """Make the first start join the cluster of `peer`."""
        self._peer, self._token = f"127.0.0.1:{peer.mesh_port}", token

    @property
    def address(self) -> NodeAddress:
        """API address."""
        return NodeAddress(host="127.0.0.1", port=self.api_port)

    @property
    def command(self) -> list[str]:
        """Command line that starts the node."""
        verb = ["join", self._peer] if self._peer else ["up"]
        where = ["--data-dir", str(self.data_dir), "--name", self.name]
        listen = ["--api", f"127.0.0.1:{self.api_port}", "--http", f"127.0.0.1:{self.http_port}"]
        listen += ["--https", str(self.https_port)]
        members = ["--gossip", f"127.0.0.1:{self.gossip_port}", "--mesh", str(self.mesh_port)]
        kinds = ["--no-docker"] if self.mesh_port else []
        return [sys.executable, "-m", "orca", *verb, *where, *listen, *members, *kinds]

    async def start(self) -> None:
        """Start the node and wait until its API responds. Raises NotAvailableError."""
        with self.log_file.open("ab") as log:
            # Use a new session so that Ctrl-C reaches only the demo, which then stops the node gracefully.
            self.process = await trio.lowlevel.open_process(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={**os.environ, "ORCA_JOIN_TOKEN": self._token},
            )
        self._peer = self._token = ""  # later starts use `orca up`
        with trio.move_on_after(UP_S_MAX):
            async with open_client(self.address, timeout_s=2.0) as client:
                while self.process.poll() is None:
                    try:
                        await client.ping()
                        return
                    except OrcaError:
                        await trio.sleep(_POLL_S)
        code = self.process.poll()
        how = f"did not respond within {UP_S_MAX:g} s" if code is None else f"exited during startup with code {code}"
        lines = self.last_log_lines()
        reasons = [line.removeprefix("error: ") for line in lines if line.startswith("error: ")] or lines
        raise NotAvailableError(f"node {self.name} {how}: {reasons[-1] if reasons else 'no log output'}")

    async def kill(self) -> None:
        """Kill the node with SIGKILL."""
        assert self.process is not None, "a node that was never started cannot be killed"
        self.process.send_signal(signal.SIGKILL)
        await self.process.wait()

    async def stop(self) -> None:
        """Stop the node gracefully, or kill it after `STOP_S_MAX`."""
        process = self.process
        if process is None or process.poll() is not None:
            return
        process.terminate()
        with trio.move_on_after(STOP_S_MAX) as waiting:
            await process.wait()
        if waiting.cancelled_caught:
            process.kill()
            await process.wait()

    def remove_files(self) -> None:
        """Delete the node's directory."""
        shutil.rmtree(self.directory, ignore_errors=True)

    def last_log_lines(self) -> list[str]:
        """Return the tail of the node's log."""
        try:
            return self.log_file.read_text(errors="replace").splitlines()[-LOG_LINES:]
        except OSError:
            return []

    async def request(self, host: str, path: str) -> str:
        """GET `path` through the proxy and return the body. Raises NodeUnreachableError unless the status is 200."""
        response = await proxy_get(tcp_connector("127.0.0.1", self.http_port), host, path)
        return response.body.decode(errors="replace").strip()

    async def request_with_retry(self, host: str, path: str, deadline_s: float) -> str:
        """Retry `request` until it succeeds. Raises NotAvailableError after `deadline_s`."""
        why = ""
        with trio.move_on_after(deadline_s):
            while True:
                try:
                    return await self.request(host, path)
                except NodeUnreachableError as error:
                    why = error.message
                    await trio.sleep(0.02)
        raise NotAvailableError(f"no response from http://{host}{path} after {deadline_s:g} s: {why}")


def docker_kill(allocation: str) -> str:
    """Kill the container of `allocation` and return its short ID. Blocks. Raises NotAvailableError."""
    import docker
    import docker.errors

    try:
        engine = docker.from_env(timeout=10)
        found = engine.containers.list(filters={"label": f"orca.allocation={allocation}"})
        if not found:
            raise NotAvailableError("Docker has no container for the replica")
        found[0].kill()
        return str(found[0].short_id)
    except (docker.errors.DockerException, OSError) as error:
        raise NotAvailableError(f"failed to kill the container: {error}") from error


def docker_clean(cluster: str, image: str) -> list[str]:
    """Remove a cluster's containers, networks and image from Docker. Return the errors. Blocks."""
    import docker
    import docker.errors

    left: list[str] = []
    try:
        engine = docker.from_env(timeout=30)
        label: dict[str, str | list[str] | bool] = {"label": f"orca.cluster={cluster}"}
        for container in engine.containers.list(all=True, filters=label):
            container.remove(force=True, v=True)
        for network in engine.networks.list(filters=label):
            network.remove()
        if engine.images.list(name=image):
            # Hold tags would keep the image after its name is removed.
            holds = [tag for tag in engine.images.get(image).tags if tag.startswith(f"{HOLD_REGISTRY}/")]
            for tag in (*holds, image):
                engine.images.remove(tag, force=True)
    except (docker.errors.DockerException, OSError) as error:
        left.append(f"Docker: {error}")
    return left


def removal_command(nodes: Sequence[DemoNode]) -> str:
    """Return a shell command that stops `nodes` and then deletes their files, to which they write until they exit."""
    pids = [str(node.process.pid) for node in nodes if node.process is not None]
    running = " ".join(f"/proc/{pid}/cmdline" for pid in pids)  # unlike `kill -0`, this does not count a zombie
    directories = shlex.join(str(node.directory) for node in nodes)
    return f"kill {' '.join(pids)}; while grep -qs . {running}; do sleep 0.1; done; rm -r {directories}"


async def proxy_get(connect: Connect, host: str, path: str, status: int = 200) -> HttpReply:
    """GET `path` from a node's proxy. Raises NodeUnreachableError unless the response has `status`."""
    client = HttpClient(connect, host=host, idle_connections_max=0)
    try:
        response = await client.request("GET", path, timeout_s=_REQUEST_S_MAX)
    except (OSError, trio.BrokenResourceError, trio.TooSlowError, PeerProtocolError) as error:
        raise NodeUnreachableError(f"cannot reach the proxy: {str(error) or 'it timed out'}") from error
    if response.status != status:
        raise NodeUnreachableError(f"the proxy returned status {response.status}")
    return response
