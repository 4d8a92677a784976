"""Compare deploys of 1, 10 and 50 replicas with plain Docker and Swarm: `python -m simulations.bench.deploy`.

All three alternate on one engine, with the same image, command, limits and init.

- Raw: create a bridge network, then create and start containers with the same request bodies as Orca, using the fastest
  thread count. Timed until each container accepts a TCP connection.
- Swarm: its service API with ports published in host mode, timed until every task has responded to a GET. One variant
  includes creating an overlay network, so that services resolve each other by name as in the other two. The other has
  no network, which saves the engine one re-execution per container for the name server.
- Orca: timed until every replica has responded through the proxy.

Goals: at most 1.15 times raw, and no slower than Swarm.
"""

import http.client
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import local
from typing import Any, Final

from node.runtime.docker.container.create_request import create_body
from node.runtime.interface import Workload
from orca.model.ids import AllocationId, ClusterId, NodeId, ServiceId, ServiceName, SpecRevision
from orca.model.spec import ContainerImage, PortSpec, PullPolicy, Resources, ServiceSpec
from orca.model.units import Bytes
from simulations.bench.docker_sandbox import COMMAND, IMAGE, PORT, EngineSocket, accepts, fetch_body, run_inside, until
from simulations.bench.node_process import NodeProcess, domain_of, route_of, running_node
from simulations.bench.report import Measurement, print_progress, show

ROUNDS: Final = {1: 5, 10: 3, 50: 3}
CONCURRENCIES: Final = (2, 4, 8)
GOAL_RAW: Final = 1.15
GOAL_SWARM: Final = 1.0
NAME: Final = "bench"
_MEMORY: Final = Bytes(32 * 2**20)
_PIDS: Final = 64
_OWN_NETWORKS: Final = frozenset({"bridge", "host", "none", "ingress", "docker_gwbridge"})


def spec(replicas: int) -> ServiceSpec:
    """Build the service that all three deploy."""
    return ServiceSpec(
        name=ServiceName(NAME),
        source=ContainerImage(image=IMAGE, pull=PullPolicy.NEVER, command=COMMAND),
        replicas=replicas,
        ports=(PortSpec(port=PORT),),
        routes=route_of(NAME),
        resources=Resources(memory_bytes=_MEMORY, pids_max=_PIDS),
    )


class Engine:
    """A Docker engine client with one connection per thread."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._local = local()

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Make one call on this thread's connection."""
        mine: EngineSocket | None = getattr(self._local, "engine", None)
        if mine is None:
            mine = self._local.engine = EngineSocket(self._path)
        try:
            return mine.call(method, path, body)
        except http.client.HTTPException:
            mine.close()
            raise

    def wait_empty(self) -> None:
        """Wait until all containers and project networks are gone, so that cleanup does not slow the next run."""

        def leftovers() -> list[str]:
            networks = {network["Name"] for network in self.call("GET", "/networks")} - _OWN_NETWORKS
            containers = self.call("GET", "/containers/json?all=1")
            return [*networks, *(f"{one['Names']} ({one['State']})" for one in containers)]

        try:
            until(lambda: not leftovers(), "all containers and networks are gone", pause_s=0.1)
        except TimeoutError as error:
            error.add_note(f"left: {leftovers()}")
            raise


def raw_s(engine: Engine, replicas: int, concurrency: int) -> float:
    """Time concurrent creates and starts until each container accepts a connection."""
    network = f"raw-{replicas}-{concurrency}"

    def launch(slot: int) -> str:
        workload = Workload(
            allocation=AllocationId(f"raw-{slot}"),
            service=ServiceId(f"default/{NAME}"),
            revision=SpecRevision(1),
            template="",
            slot=slot,
            cluster=ClusterId("c-raw"),
            node=NodeId("n-raw"),
            spec=spec(replicas),
        )
        body = create_body(workload, (network,), has_init=True)
        container = str(engine.call("POST", f"/containers/create?name=raw-{slot}", body)["Id"])
        engine.call("POST", f"/containers/{container}/start")
        found = engine.call("GET", f"/containers/{container}/json")
        address = found["NetworkSettings"]["Networks"][network]["IPAddress"]
        until(lambda: accepts(address, PORT), "a container accepts connections", pause_s=0.002)
        return container

    with ThreadPoolExecutor(concurrency) as threads:
        started = time.perf_counter()
        engine.call("POST", "/networks/create", {"Name": network, "Driver": "bridge", "CheckDuplicate": True})
        containers = list(threads.map(launch, range(replicas)))
        took_s = time.perf_counter() - started
        list(threads.map(lambda one: engine.call("DELETE", f"/containers/{one}?force=1&v=1"), containers))
    engine.call("DELETE", f"/networks/{network}")
    return took_s


def swarm_s(engine: Engine, replicas: int, network: str | None) -> float:
    """Time a Swarm service from creation until every task has responded, on overlay `network` if given."""
    task: dict[str, Any] = {
        "ContainerSpec": {"Image": IMAGE, "Command": list(COMMAND), "Init": True},
        "Resources": {"Limits": {"MemoryBytes": int(_MEMORY), "Pids": _PIDS}},
    }
    body = {
        "Name": NAME,
        "TaskTemplate": task,
        "Mode": {"Replicated": {"Replicas": replicas}},
        "EndpointSpec": {"Mode": "dnsrr", "Ports": [{"Protocol": "tcp", "TargetPort": PORT, "PublishMode": "host"}]},
    }
    answered: set[str] = set()

    def all_answer() -> bool:
        for container in engine.call("GET", "/containers/json"):
            ports = [port["PublicPort"] for port in container["Ports"] if port.get("PublicPort")]
            if ports and container["Id"] not in answered and fetch_body("127.0.0.1", ports[0]):
                answered.add(container["Id"])
        return len(answered) >= replicas

    started = time.perf_counter()
    if network is not None:
        engine.call("POST", "/networks/create", {"Name": network, "Driver": "overlay"})
        task["Networks"] = [{"Target": network}]
    service = engine.call("POST", "/services/create", body)["ID"]
    until(all_answer, f"{replicas} Swarm tasks respond")
    took_s = time.perf_counter() - started
    engine.call("DELETE", f"/services/{service}")
    if network is not None:
        until(lambda: not engine.call("GET", "/containers/json?all=1"), "all tasks are gone", pause_s=0.1)
        engine.call("DELETE", f"/networks/{network}")
    return took_s


def orca_s(node: NodeProcess, replicas: int) -> float:
    """Time a deploy until every replica has responded through the proxy."""
    answered: set[str] = set()
    connection = http.client.HTTPConnection("127.0.0.1", node.ingress, timeout=5)

    def all_answer() -> bool:
        connection.request("GET", "/", headers={"host": domain_of(NAME)})
        answer = connection.getresponse()
        content = answer.read()
        if answer.status == 200:
            answered.add(content.decode().strip())
        return len(answered) >= replicas

    started = time.perf_counter()
    node.deploy(spec(replicas))
    # The proxy picks replicas at random, so sending requests before they are ready only wastes CPU.
    pause_s = 0.02 if replicas == 1 else 0.1  # a status query for 50 replicas costs a few milliseconds of CPU
    until(lambda: node.ready(NAME) >= replicas, f"{replicas} replicas are ready", pause_s=pause_s)
    until(all_answer, f"{replicas} replicas respond", pause_s=0)
    took_s = time.perf_counter() - started
    connection.close()
    node.remove(NAME)
    return took_s


def _start_swarm(engine: Engine) -> str:
    """Initialize a single-node swarm. Return the error message, or "" on success."""
    body = {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1", "ForceNewCluster": False}
    try:
        engine.call("POST", "/swarm/init", body)
    except RuntimeError as error:
        return str(error)
    return ""


def _has_docker(node: NodeProcess) -> bool:
    runtimes = node.call("GET", "/v1/node")["facts"]["runtimes"]
    return any(one["kind"] == "docker" and one["is_available"] for one in runtimes)


def measure(directory: Path, _: EngineSocket) -> list[Measurement]:
    """Measure all three in alternation for each replica count."""
    engine = Engine(directory / "d.sock")
    no_swarm = _start_swarm(engine)
    if no_swarm:
        print_progress(f"deploy: skipping Swarm, which cannot run here: {no_swarm}")
    lines: list[Measurement] = []
    with running_node(directory, docker_url=f"unix://{directory / 'd.sock'}") as node:
        until(lambda: _has_docker(node), "Docker is available")
        orca_s(node, 1)
        for replicas, rounds in ROUNDS.items():
            tries: dict[str, Callable[[], float]] = {"orca": lambda n=replicas: orca_s(node, n)}  # type: ignore[misc]
            for threads in CONCURRENCIES if replicas > 1 else (1,):
                tries[f"raw {threads}"] = lambda n=replicas, t=threads: raw_s(engine, n, t)  # type: ignore[misc]
            if not no_swarm:
                tries["swarm"] = lambda n=replicas: swarm_s(engine, n, "overlay")  # type: ignore[misc]
                tries["swarm, no network"] = lambda n=replicas: swarm_s(engine, n, None)  # type: ignore[misc]
            took: dict[str, list[float]] = {name: [] for name in tries}
            for _round in range(rounds):
                for name, run in tries.items():
                    engine.wait_empty()
                    took[name].append(run())
                    print_progress(f"deploy: {replicas} replicas, {name}: {took[name][-1]:.2f} s")
            lines += _compare(replicas, {name: statistics.median(all_s) for name, all_s in took.items()})
    with suppress(RuntimeError):
        engine.wait_empty()
    return lines


def _compare(replicas: int, medians: dict[str, float]) -> list[Measurement]:
    raw = min((name for name in medians if name.startswith("raw")), key=lambda name: medians[name])
    what = f"{replicas} replica{'s' if replicas > 1 else ''}"
    limits = [(medians[raw], f"({raw})", GOAL_RAW)]
    limits += [(took_s, f"({name})", GOAL_SWARM) for name, took_s in medians.items() if name.startswith("swarm")]
    return [
        Measurement(
            bench="deploy", what=what, unit="s", result=medians["orca"], limit=limit, limit_name=limit_name, goal=goal
        )
        for limit, limit_name, goal in limits
    ]


def main() -> list[Measurement]:
    """Run the benchmark in a Docker sandbox."""
    return run_inside("simulations.bench.deploy", measure)


if __name__ == "__main__":
    show(main())
