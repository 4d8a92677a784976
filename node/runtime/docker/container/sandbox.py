"""A container that is not a replica: it has no network, no privileges on the host, and only scratch volumes."""

import os
import secrets
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import trio

from node.runtime.docker.container.create_request import create_body
from node.runtime.docker.container.mount_request import mount_fields
from node.runtime.docker.engine.connection import Engine
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.ownership import LABEL_CLUSTER, LABEL_NODE
from node.runtime.docker.streams.exec import DockerExec, open_exec
from node.runtime.interface import ExecRequest, Workload
from orca.errors import ForbiddenError, RuntimeFailedError
from orca.model.ids import AllocationId, ClusterId, NodeId
from orca.model.spec.service import MountKind

if TYPE_CHECKING:
    import docker

_LABEL: Final = "orca.sandbox"
_PREFIX: Final = "orca_scratch_"
"""No project's volume has an underscore in that place."""
_CONTAINER_FIELDS: Final = (
    "Env",
    "Cmd",
    "Entrypoint",
    "User",
    "WorkingDir",
    "Hostname",
    "Tty",
    "OpenStdin",
    "Healthcheck",
)
_HOST_FIELDS: Final = (
    "Memory",
    "MemorySwap",
    "NanoCpus",
    "PidsLimit",
    "ShmSize",
    "Ulimits",
    "CapDrop",
    "GroupAdd",
    "Runtime",
    "SecurityOpt",
)
_CAPABILITIES: Final = frozenset(
    {"CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "IPC_LOCK", "KILL", "NET_BIND_SERVICE", "SETGID", "SETPCAP", "SETUID"}
)


def sandbox_body(workload: Workload, image: str, labels: dict[str, str]) -> dict[str, Any]:
    """Build the create request from a list of harmless fields, so that a new option cannot break the isolation."""
    volumes = {one.source: one.source for one in workload.spec.mounts if one.kind is MountKind.VOLUME}
    assert all(one.startswith(_PREFIX) for one in volumes), "a sandbox gets no real volume"
    paths = [one.source for one in workload.spec.mounts if one.kind is MountKind.BIND and not one.read_only]
    assert all(f"/{_PREFIX}" in path for path in paths), "nor a writable path outside its scratch volumes"
    full = create_body(workload, (), volumes, has_init=False)
    body = {"Hostname": workload.spec.name} | {name: full[name] for name in _CONTAINER_FIELDS if name in full}
    host = full["HostConfig"]
    return body | {
        "Image": image,
        "Labels": labels | {LABEL_NODE: ""},
        "HostConfig": {
            **{name: host[name] for name in _HOST_FIELDS if name in host},
            **mount_fields(workload, volumes),
            "CapAdd": [one for one in host["CapAdd"] if one.upper().removeprefix("CAP_") in _CAPABILITIES],
            "NetworkMode": "none",
            "ExtraHosts": [f"{name}:127.0.0.1" for name in dict.fromkeys((body["Hostname"], workload.spec.name))],
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}},
            "OomScoreAdj": 1000,
        },
    }


async def _call[T](calls: SdkPool, task: str, call: Callable[[docker.APIClient], T]) -> T:
    try:
        return await calls.change("sandbox", _LABEL, call)
    except DockerApiError as refusal:
        raise as_error(refusal, task) from refusal


@dataclass(frozen=True)
class SandboxContainer:
    """A started sandbox. Methods raise errors of the runtime."""

    engine: Engine
    calls: SdkPool
    id: str

    def exec(self, request: ExecRequest) -> AbstractAsyncContextManager[DockerExec]:
        """Run a command in it."""
        return open_exec(self.engine, self.calls, AllocationId(self.id[:12]), self.id, request)

    async def _state(self) -> dict[str, Any]:
        found = await _call(
            self.calls, "inspect the scratch container", lambda client: client.inspect_container(self.id)
        )
        return dict(found["State"])

    async def describe_exit(self) -> str:
        """Return its last output and exit code; empty while it runs."""
        if (state := await self._state())["Running"]:
            return ""
        log = await _call(self.calls, "read the scratch container's log", lambda client: client.logs(self.id, tail=3))
        return f"{log.decode(errors='replace').strip() or 'no output'} (exit code {state['ExitCode']})"

    async def in_network[T](self, run: Callable[[], Awaitable[T]]) -> T:
        """Run `run` on its own loop, where loopback is the container's. Raises ForbiddenError without the right."""
        process = Path(f"/proc/{(await self._state())['Pid']}")

        def enter() -> T:
            # The PID means another process if the engine runs in a VM or Orca in a container.
            with (process / "ns/net").open("rb") as namespace:
                if self.id not in (process / "cgroup").read_text():
                    raise PermissionError
                os.setns(namespace)
            return trio.run(run)

        def in_new_thread() -> T:
            with ThreadPoolExecutor(1) as once:  # trio would reuse its thread, in the wrong network
                return once.submit(enter).result()

        try:
            return await trio.to_thread.run_sync(in_new_thread)
        except OSError as error:
            if await self.describe_exit():
                raise RuntimeFailedError("the container has exited") from error
            raise ForbiddenError("only a node that runs as root on the engine's host can probe its ports") from error


class Sandbox:
    """A node's one sandbox. Methods raise errors of the runtime."""

    def __init__(self, cluster: ClusterId, node: NodeId, engine: Engine, calls: SdkPool) -> None:
        self._engine, self._calls = engine, calls
        self._labels: dict[str, str] = {LABEL_CLUSTER: cluster, _LABEL: node}

    async def add_volume(self) -> str:
        """Create a scratch volume and return its name."""
        name = _PREFIX + secrets.token_hex(8)
        await _call(
            self._calls, "create a scratch volume", lambda client: client.create_volume(name, labels=self._labels)
        )
        return name

    async def directory_of(self, volume: str) -> str:
        """Return where the engine keeps the files of a scratch volume."""
        found = await _call(self._calls, "inspect a scratch volume", lambda client: client.inspect_volume(volume))
        return str(found["Mountpoint"])

    async def start(self, workload: Workload, image: str) -> SandboxContainer:
        """Start the container. The workload's mounts name scratch volumes."""
        body = sandbox_body(workload, image, self._labels)

        def start(client: Any) -> str:
            container = str(client.create_container_from_config(body, _PREFIX + secrets.token_hex(8))["Id"])
            client.start(container)
            return container

        return SandboxContainer(
            self._engine, self._calls, await _call(self._calls, "start the scratch container", start)
        )

    async def remove(self) -> None:
        """Remove the container and the scratch volumes."""
        own = {"label": f"{_LABEL}={self._labels[_LABEL]}"}

        def remove(client: Any) -> None:
            volumes = [one["Name"] for one in client.volumes(filters=own)["Volumes"] or ()]
            for wanted in (own | {"name": _PREFIX}, *({"volume": name} for name in volumes)):
                for container in client.containers(all=True, filters=wanted):
                    client.remove_container(container["Id"], force=True, v=True)
            for name in volumes:
                client.remove_volume(name)

        await _call(self._calls, "remove the scratch container and volumes", remove)
