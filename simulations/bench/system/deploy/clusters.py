"""Orca and Docker Swarm clusters behind one interface.

Both run the same container, command and limits, with three managers or voters, in their cheapest setup. For Swarm that
means no overlay network and ports published in host mode. Orca's clients use the nodes' proxies. Host mode has no
proxy, so Swarm's clients call the tasks directly, from a list fetched from the manager five times a second, as a custom
load balancer would. Clients that poll less often would notice failures later.
"""

import contextlib
import http.client
import json
import select
import shutil
import socket
import threading
import time
import urllib.parse
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Protocol

import msgspec

from node.runtime.docker.container.create_request import create_body
from node.runtime.interface import Workload
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import AllocationId, ClusterId, NodeId, ServiceId, ServiceName, SpecRevision
from orca.model.spec.rollout import DeploySpec
from orca.model.spec.service import (
    ContainerImage,
    HttpCheck,
    PortSpec,
    ProbeSpec,
    PullPolicy,
    Resources,
    RouteSpec,
    ServiceSpec,
)
from orca.model.units import Bytes
from simulations.bench.docker_sandbox import EngineSocket, UnixConnection, fetch_body, until
from tests.support.hosts.cluster import Cluster as HostCluster
from tests.support.hosts.host import Host
from tests.support.images import WEB_IMAGE

NAME: Final = "bench"
PORT: Final = 8080
REQUEST_TIMEOUT_S: Final = 2.0
"""Timeout of a client request, and of an operator's call before trying the next manager."""
PROBED: Final = 4
"""The version that has a health check on Orca. Swarm gets none, which is its fastest setup."""
_MEMORY: Final = Bytes(32 * 2**20)
_GOSSIP_PORT: Final = 7946
_FOLLOW_S: Final = 0.2
_SETTLE_S: Final = 120.0
_BARE_THREADS: Final = 8
"""More threads were not faster on two cores."""


def command(version: int) -> tuple[str, ...]:
    """Return a command that serves its version and its container's hostname."""
    script = (
        f"mkdir -p /tmp/www; echo v{version}-$(hostname) > /tmp/www/index.html; exec httpd -f -p {PORT} -h /tmp/www"
    )
    return ("/bin/sh", "-c", script)


class Cluster(Protocol):
    """The operations that the benchmark performs on either cluster. They apply to the service `NAME`."""

    name: str

    def put_many(self, count: int) -> None:
        """Create `count` other single-replica services, with one call each."""
        ...

    def put(self, version: int, replicas: int, at_once: int = 1) -> None:
        """Create, scale or update the service. Updates replace `at_once` replicas at a time, start-first."""
        ...

    def remove(self) -> None:
        """Remove the service and wait until no container is left."""
        ...

    def decode_responses(self, seen: set[str]) -> None:
        """Send requests to some or all replicas that have not responded yet, and add the responses to `seen`."""
        ...

    def users(self, *, without: Host | None = None) -> contextlib.AbstractContextManager[Sequence[str]]:
        """Return the targets for `tests.support.load`, excluding the proxy of `without`, which will lose power."""
        ...

    def leader(self) -> Host:
        """Return the leader's host."""
        ...

    def accepts(self, number: int) -> bool:
        """Return whether a new service with zero replicas is accepted now. Idempotent."""
        ...


def alive(hosts: Sequence[Host]) -> list[Host]:
    """Return the hosts that are powered on."""
    return [one for one in hosts if one.init]


def engine_of(host: Host, timeout_s: float = 30.0) -> EngineSocket:
    """Open a connection to the host's engine."""
    return EngineSocket(host.directory / "docker.sock", timeout_s)


def versions(hosts: Sequence[Host]) -> dict[int, int]:
    """Count the running containers of each version, according to the engines."""
    found: dict[int, int] = {}
    for one in alive(hosts):
        for container in engine_of(one).call("GET", "/containers/json"):
            _, _, rest = container["Command"].partition("echo v")
            if rest:
                version = int(rest.partition("-")[0])
                found[version] = found.get(version, 0) + 1
    return found


@contextlib.contextmanager
def until_changed(hosts: Sequence[Host], count: int) -> Iterator[None]:
    """After the block, wait until `count` containers have started or exited. Polling would slow the engines."""
    filters = urllib.parse.quote(json.dumps({"type": ["container"], "event": ["start", "die"]}))
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in hosts]
        for stream, host in zip(streams, hosts, strict=True):
            stream.connect(str(host.directory / "docker.sock"))
            stream.sendall(f"GET /events?since={time.time():.9f}&filters={filters} HTTP/1.0\r\n\r\n".encode())
        yield
        received = dict.fromkeys(streams, b"")
        while sum(one.count(b'"Action":') for one in received.values()) < count:
            ready = select.select(streams, [], [], _SETTLE_S)[0]
            if not ready or not (chunk := ready[0].recv(65_536)):
                raise TimeoutError(f"fewer than {count} containers started or exited")
            received[ready[0]] += chunk


def wait_empty(hosts: Sequence[Host]) -> None:
    """Wait until no engine has a container, so that cleanup does not slow the next run."""

    def is_empty() -> bool:
        return not any(engine_of(one).call("GET", "/containers/json?all=1") for one in alive(hosts))

    until(is_empty, "no container is left", timeout_s=_SETTLE_S, pause_s=0.1)


def clean(hosts: Sequence[Host]) -> None:
    """Power on all hosts and reset their engines to an empty state."""
    off = [one for one in hosts if not one.init]
    for one in off:
        one.boot()
    for one in off:
        one.wait_engine()
    for one in hosts:
        if one.process is not None and one.process.poll() is None:
            one.kill()
        shutil.rmtree(one.data, ignore_errors=True)
        engine = engine_of(one, 120.0)
        with contextlib.suppress(RuntimeError):  # not in a swarm
            engine.call("POST", "/swarm/leave?force=1")
        for container in engine.call("GET", "/containers/json?all=1"):
            with contextlib.suppress(RuntimeError):  # already being removed
                engine.call("DELETE", f"/containers/{container['Id']}?force=1&v=1")
    wait_empty(hosts)
    for one in hosts:
        engine_of(one).call("POST", "/networks/prune")
        if one.network.run("ss", "-Hlun", f"sport = :{_GOSSIP_PORT}"):  # still held by Swarm; Orca needs it
            one.cut_power()
            one.boot()
            one.wait_engine()


def spec_of(version: int, replicas: int, at_once: int = 1) -> ServiceSpec:
    """Build the Orca spec of the service."""
    return ServiceSpec(
        name=ServiceName(NAME),
        source=ContainerImage(image=WEB_IMAGE, pull=PullPolicy.NEVER, command=command(version)),
        replicas=replicas,
        ports=(PortSpec(port=PORT),),
        routes=(RouteSpec(),),
        resources=Resources(memory_bytes=_MEMORY),
        deploy=DeploySpec(max_surge=at_once),
        readiness=ProbeSpec(check=HttpCheck(path="/")) if version == PROBED else None,
    )


def start_bare(hosts: Sequence[Host], replicas: int) -> float:
    """Time the engines starting the same containers as Orca, without an orchestrator."""

    def launch(slot: int) -> None:
        workload = Workload(
            allocation=AllocationId(f"bare-{slot}"),
            service=ServiceId(f"default/{NAME}"),
            revision=SpecRevision(1),
            template="",
            slot=slot,
            cluster=ClusterId("c-bare"),
            node=NodeId("n-bare"),
            spec=spec_of(1, replicas),
        )
        engine = engine_of(hosts[slot % len(hosts)], _SETTLE_S)
        made = engine.call("POST", "/containers/create", create_body(workload, (NAME,), has_init=True))
        engine.call("POST", f"/containers/{made['Id']}/start")

    with ThreadPoolExecutor(_BARE_THREADS) as threads:
        began = time.monotonic()
        for one in hosts:
            engine_of(one).call("POST", "/networks/create", {"Name": NAME, "Driver": "bridge"})
        list(threads.map(launch, range(replicas)))
        return time.monotonic() - began


class OrcaCluster:
    """Three nodes, created with `orca up` and `orca join`."""

    name = "orca"

    def __init__(self, hosts: Sequence[Host]) -> None:
        self._hosts = hosts
        HostCluster(list(hosts), hosts[0].network, None).form()

    def _call(self, host: Host, method: str, path: str, body: bytes | None = None, *, wait_s: float = 30.0) -> Any:
        connection = UnixConnection(host.data / "api.sock", wait_s)
        connection.request(method, path, body, {} if body is None else {"content-type": "application/json"})
        answer = connection.getresponse()
        content = answer.read()
        if answer.status >= 400:
            raise RuntimeError(f"{method} {path}: {answer.status} {content.decode(errors='replace')}")
        return msgspec.json.decode(content)

    def put(self, version: int, replicas: int, at_once: int = 1) -> None:
        """Deploy the service."""
        request = DeployRequest(specs=(spec_of(version, replicas, at_once),))
        self._call(alive(self._hosts)[0], "POST", "/v1/deploys", msgspec.json.encode(request))

    def put_many(self, count: int) -> None:
        """Deploy each service separately."""
        for number in range(count):
            routes = (RouteSpec(path=f"/{number}", strip_path=True),)
            spec = msgspec.structs.replace(spec_of(1, 1), name=ServiceName(f"{NAME}-{number}"), routes=routes)
            self._call(self._hosts[0], "POST", "/v1/deploys", msgspec.json.encode(DeployRequest(specs=(spec,))))

    def remove(self) -> None:
        """Remove the service, like `orca rm`."""
        self._call(alive(self._hosts)[0], "DELETE", f"/v1/services/default/{NAME}")
        wait_empty(self._hosts)

    def decode_responses(self, seen: set[str]) -> None:
        """Send a few requests to each proxy, which picks the replica and prefers local ones."""
        for one in alive(self._hosts):
            connection = http.client.HTTPConnection(one.address, timeout=REQUEST_TIMEOUT_S)
            with contextlib.suppress(OSError, http.client.HTTPException):
                for _ in range(10):
                    connection.request("GET", "/")
                    answer = connection.getresponse()
                    content = answer.read().decode().strip()
                    if answer.status != 200:
                        break
                    seen.add(content)
            connection.close()

    @contextlib.contextmanager
    def users(self, *, without: Host | None = None) -> Iterator[Sequence[str]]:
        """Yield the URLs of the proxies."""
        yield [f"http://{one.address}/" for one in self._hosts if one is not without]

    def leader(self) -> Host:
        """Return the leader that all nodes agree on."""

        def look() -> Host | None:
            views = [(one, self._call(one, "GET", "/v1/quorum")) for one in self._hosts]
            leaders = {view["leader"] for _, view in views}
            return next((one for one, view in views if {view["observation"]["observer"]} == leaders), None)

        return until(look, "all nodes agree on the leader", timeout_s=_SETTLE_S, pause_s=0.1)

    def accepts(self, number: int) -> bool:
        """Try a deploy with a fixed request id."""
        source = ContainerImage(image=WEB_IMAGE, pull=PullPolicy.NEVER)
        spec = ServiceSpec(name=ServiceName(f"next-{number}"), source=source, replicas=0)
        request = msgspec.to_builtins(DeployRequest(specs=(spec,))) | {"request_id": f"next-{number}"}
        for one in alive(self._hosts):
            with contextlib.suppress(OSError, RuntimeError, http.client.HTTPException):
                self._call(one, "POST", "/v1/deploys", msgspec.json.encode(request), wait_s=REQUEST_TIMEOUT_S)
                return True
        return False


class SwarmCluster:
    """Three managers, created with `docker swarm init` and `docker swarm join`."""

    name = "swarm"

    def __init__(self, hosts: Sequence[Host]) -> None:
        self._hosts = hosts
        first = hosts[0]
        where = {"ListenAddr": "0.0.0.0:2377"}
        engine_of(first).call("POST", "/swarm/init", {**where, "AdvertiseAddr": first.address})
        token = engine_of(first).call("GET", "/swarm")["JoinTokens"]["Manager"]
        for one in hosts[1:]:
            remote = [f"{first.address}:2377"]
            body = {**where, "AdvertiseAddr": one.address, "RemoteAddrs": remote, "JoinToken": token}
            engine_of(one, 60.0).call("POST", "/swarm/join", body)
        until(lambda: self._managers() == len(hosts), "all managers are reachable", timeout_s=_SETTLE_S, pause_s=0.1)
        self._places = {str(engine_of(one).call("GET", "/info")["Swarm"]["NodeID"]): one for one in hosts}

    def _managers(self) -> int:
        nodes = engine_of(self._hosts[0]).call("GET", "/nodes")
        are_there = [one.get("ManagerStatus", {}).get("Reachability") == "reachable" for one in nodes]
        return sum(there and one["Status"]["State"] == "ready" for there, one in zip(are_there, nodes, strict=True))

    def _body(self, version: int, replicas: int, at_once: int = 1) -> dict[str, Any]:
        task = {
            "ContainerSpec": {"Image": WEB_IMAGE, "Command": list(command(version)), "Init": True},
            "Resources": {"Limits": {"MemoryBytes": int(_MEMORY)}},
        }
        return {
            "Name": NAME,
            "TaskTemplate": task,
            "Mode": {"Replicated": {"Replicas": replicas}},
            "UpdateConfig": {"Parallelism": at_once, "Order": "start-first"},
            "EndpointSpec": {"Mode": "dnsrr", "Ports": [{"TargetPort": PORT, "PublishMode": "host"}]},
        }

    def put_many(self, count: int) -> None:
        """Create each service, like `docker service create`."""
        for number in range(count):
            engine_of(self._hosts[0]).call("POST", "/services/create", self._body(1, 1) | {"Name": f"{NAME}-{number}"})

    def put(self, version: int, replicas: int, at_once: int = 1) -> None:
        """Create or update the service, like `docker service create` or `docker service update`."""
        body = self._body(version, replicas, at_once)
        engine = engine_of(alive(self._hosts)[0])
        if version == 1 and not engine.call("GET", "/services"):
            engine.call("POST", "/services/create", body)
            return
        current = engine.call("GET", f"/services/{NAME}")
        engine.call("POST", f"/services/{current['ID']}/update?version={current['Version']['Index']}", body)

    def remove(self) -> None:
        """Remove the service, like `docker service rm`."""
        engine_of(alive(self._hosts)[0]).call("DELETE", f"/services/{NAME}")
        wait_empty(self._hosts)

    def decode_responses(self, seen: set[str]) -> None:
        """Send one request to each published container that has not responded yet."""
        for one in alive(self._hosts):
            for container in engine_of(one).call("GET", "/containers/json"):
                ports = [port["PublicPort"] for port in container["Ports"] if port.get("PublicPort")]
                name = container["Id"][:12]
                if ports and not any(name in heard for heard in seen):
                    content = fetch_body(one.address, ports[0])
                    if content:
                        seen.add(content)

    @contextlib.contextmanager
    def users(self, *, without: Host | None = None) -> Iterator[Sequence[str]]:
        """Yield a target file that tracks the manager's list of running tasks."""
        path = self._hosts[0].directory / "targets"
        path.write_text("\n".join(self._targets()))
        is_over = threading.Event()

        def follow() -> None:
            while not is_over.wait(_FOLLOW_S):
                with contextlib.suppress(OSError, RuntimeError, http.client.HTTPException):
                    fresh = path.with_suffix(".new")
                    fresh.write_text("\n".join(self._targets()))
                    fresh.replace(path)

        thread = threading.Thread(target=follow)
        thread.start()
        try:
            yield [f"@{path}"]
        finally:
            is_over.set()
            thread.join()

    def _targets(self) -> list[str]:
        filters = urllib.parse.quote(json.dumps({"service": [NAME], "desired-state": ["running"]}))
        tasks = engine_of(alive(self._hosts)[0], REQUEST_TIMEOUT_S).call("GET", f"/tasks?filters={filters}")
        return [
            f"http://{self._places[task['NodeID']].address}:{port['PublishedPort']}/"
            for task in tasks
            if task["Status"]["State"] == "running"
            for port in task["Status"].get("PortStatus", {}).get("Ports", ())
        ]

    def leader(self) -> Host:
        """Return the leader according to a manager."""
        nodes = engine_of(self._hosts[0]).call("GET", "/nodes")
        return next(self._places[one["ID"]] for one in nodes if one.get("ManagerStatus", {}).get("Leader"))

    def accepts(self, number: int) -> bool:
        """Try to create a service with a fixed name. A name conflict means an earlier attempt was accepted."""
        body = {
            "Name": f"next-{number}",
            "TaskTemplate": {"ContainerSpec": {"Image": WEB_IMAGE}},
            "Mode": {"Replicated": {"Replicas": 0}},
        }
        for one in alive(self._hosts):
            try:
                engine_of(one, REQUEST_TIMEOUT_S).call("POST", "/services/create", body)
            except (OSError, http.client.HTTPException):
                continue
            except RuntimeError as error:
                if "name conflicts" not in str(error):
                    continue
            return True
        return False


class OverlaySwarmCluster(SwarmCluster):
    """Swarm with its tasks on an overlay network. Names resolve by round robin, because a virtual IP needs IPVS."""

    name = "swarm with an overlay"

    def __init__(self, hosts: Sequence[Host]) -> None:
        super().__init__(hosts)
        engine_of(hosts[0]).call("POST", "/networks/create", {"Name": NAME, "Driver": "overlay"})

    def _body(self, version: int, replicas: int, at_once: int = 1) -> dict[str, Any]:
        body = super()._body(version, replicas, at_once)
        body["TaskTemplate"]["Networks"] = [{"Target": NAME}]
        return body
