"""`orca demo --nodes N`: run a cluster on one host, kill a node under load, and restart it.

Each node is a separate process: `orca up` for the first and `orca join` with a token for the rest. While one node is
killed, requests continue through the other nodes' proxies and every result is counted.
"""

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import trio

from orca.cli.demos.node import DemoNode, removal_command
from orca.errors import NotAvailableError, OrcaError

if TYPE_CHECKING:
    from orca.client import NodeClient
    from orca.model.ids import NodeId
    from orca.model.nodes.members import NodesReply
    from orca.model.services.views import ServiceView, StatusReply

SERVICE: Final = "hello"
HOST: Final = "hello.example"
PATH: Final = "/hello"
SETTLE_S_MAX: Final = 60.0
ROUTED_AROUND_S: Final = 3.0
"""Time allowed for routing around a dead node. A request that fails later is a bug."""
REQUEST_EVERY_S: Final = 0.05
AFTER_S: Final = 5.0
"""Minimum time that requests continue after the kill."""
_POLL_S: Final = 0.2
_TOML: Final = """\
[[service]]
name = "{name}"
runtime = "wasm"
module = "{module}"
replicas = {replicas}
port = 80
health = "/healthz"

[[service.routes]]
path = "{path}"
"""

Say = Callable[..., None]


@dataclass
class Load:
    """Load generator: one request every `REQUEST_EVERY_S`, round-robin over the proxies of `nodes`."""

    nodes: list[DemoNode]
    failures: list[tuple[float, str]] = field(default_factory=list)
    answered: int = 0

    async def run(self) -> None:
        """Send requests until cancelled. A slow response does not delay the next request."""
        async with trio.open_nursery() as nursery:
            number = 0
            while True:
                nursery.start_soon(self._send, self.nodes[number % len(self.nodes)])
                number += 1
                await trio.sleep(REQUEST_EVERY_S)

    async def _send(self, node: DemoNode) -> None:
        began = time.monotonic()
        try:
            await node.request(HOST, PATH)
            self.answered += 1
        except OrcaError as error:
            self.failures.append((began, f"{node.name}: {error.message}"))


class DemoCluster:
    """Multi-node demo. `say(text, style)` announces each step."""

    def __init__(self, count: int, http_port: int | None, say: Say) -> None:
        self.say = say
        ports = [http_port, *[None] * (count - 1)]
        self.nodes = [DemoNode(port, name=f"n{at + 1}", has_peers=True) for at, port in enumerate(ports)]
        self.result: dict[str, Any] = {}

    async def run(self) -> tuple[StatusReply, NodesReply]:
        """Run the demo and return one node's final status. Raises OrcaError on failure."""
        from orca.client import open_client

        await self._form()
        async with open_client(self.nodes[0].address) as client:
            await self._deploy(client)
            leader = (await client.status()).leader
            names = {one.id: one.name for one in (await client.nodes()).members}
        for node in self.nodes:
            answer = await node.request_with_retry(HOST, PATH, SETTLE_S_MAX)
            self.say(
                f"  through {node.name}, http://127.0.0.1:{node.http_port}{PATH}: {answer.splitlines()[0]}", "cyan"
            )
        leading = names.get(leader) if leader else None
        victim = self._victim(leading)
        await self._kill_and_restart(victim, " (the leader)" if victim.name == leading else "")
        async with open_client(self.nodes[0].address) as client:
            return await self._settled_status(client), await client.nodes()

    def keep(self) -> None:
        """Print how to reach and stop the nodes."""
        self.say("")
        self.say("The nodes are still running:", "bold")
        for node in self.nodes:
            self.say(f"  export ORCA_NODE={node.address}; orca status   # {node.name}")
        self.result["end"] = removal_command(self.nodes)
        self.say(f"  to clean up: {self.result['end']}")

    async def clean(self) -> None:
        """Stop all nodes and delete their data."""
        async with trio.open_nursery() as nursery:
            for node in self.nodes:
                nursery.start_soon(node.stop)
        for node in self.nodes:
            await trio.to_thread.run_sync(node.remove_files)

    async def _form(self) -> None:
        """Create the cluster and join the other nodes."""
        from orca.client import open_client
        from orca.model.access.join_tokens_and_cas import CreateTokenRequest

        founder, *others = self.nodes
        self.say(f"Starting {founder.name}: orca up", "bold")
        await founder.start()
        async with open_client(founder.address) as client:
            tokens: list[str] = []

            async def has_token() -> bool:
                tokens.append((await client.create_token(CreateTokenRequest(uses=len(others)))).token)
                return True

            await _until(has_token, "a join token")
            self.say(f"  orca token create --uses {len(others)}")
            began = time.monotonic()
            self.say(
                f"Joining {', '.join(node.name for node in others)}: orca join 127.0.0.1:{founder.mesh_port}", "bold"
            )
            async with trio.open_nursery() as nursery:
                for node in others:
                    node.join(founder, tokens[0])
                    nursery.start_soon(node.start)
            await _until(self._all_list_all, "all nodes to discover each other")
        self.result["joined_s"] = round(time.monotonic() - began, 3)
        self.say(f"  all {len(self.nodes)} nodes discovered each other after {self.result['joined_s']:.1f} s", "green")
        await self._wait_for_voters(began)

    async def _wait_for_voters(self, began: float) -> None:
        """Wait until the Raft group has all its voters. Until then, losing the first node loses the quorum."""
        from orca.client import open_client
        from orca.model.nodes.quorum import QuorumRole

        voting: list[str] = []

        async def are_seated() -> bool:
            async with open_client(self.nodes[0].address) as client:
                quorum = await client.quorum()
            seated = {QuorumRole.LEADER, QuorumRole.VOTER}
            voting[:] = sorted(one.name for one in quorum.members if one.role in seated)
            return len(voting) >= quorum.wanted

        await _until(are_seated, "the Raft group to reach its target size")
        self.result["seated_s"] = round(time.monotonic() - began, 3)
        self.say(f"  {', '.join(voting)} are Raft voters after {self.result['seated_s']:.1f} s", "green")

    async def _all_list_all(self) -> bool:
        from orca.client import open_client

        for node in self.nodes:
            async with open_client(node.address) as client:
                listed = await client.nodes()
            if sum(one.state.value == "alive" for one in listed.members) < len(self.nodes):
                return False
        return True

    async def _deploy(self, client: NodeClient) -> None:
        """Deploy one replica per node."""
        import orca.model
        from orca.cli.services.service_files import FileOptions, load_files
        from orca.commands.deploy import deploy_services
        from orca.commands.progress import ignore

        count = len(self.nodes)
        self.say(f"Deploying a WebAssembly HTTP service with {count} replicas", "bold")
        module = Path(orca.model.__file__).parent.parent / "examples" / SERVICE / "hello.wat"
        file = trio.Path(self.nodes[0].directory / "service.toml")
        await file.write_text(_TOML.format(name=SERVICE, module=module, replicas=count, path=PATH))
        began = time.monotonic()
        given = await trio.to_thread.run_sync(load_files, [str(file)], FileOptions())
        outcome = await deploy_services(client, given, ignore)
        error = outcome.wait.error() if outcome.wait is not None else None
        if error is not None:
            raise error
        replicas = _running(await _service(client))
        names = {one.id: one.name for one in (await client.nodes()).members}
        where = ", ".join(sorted(f"{names.get(node, node)} {number}" for node, number in replicas.items()))
        self.say(f"  healthy after {time.monotonic() - began:.1f} s, replicas: {where}", "green")

    def _victim(self, leader: str | None) -> DemoNode:
        """Choose the node to kill: the leader (the worst case) if the others can elect a new one."""
        has_quorum = len(self.nodes) > 2
        for node in self.nodes:
            if (node.name == leader) == has_quorum:
                return node
        return self.nodes[-1]

    async def _kill_and_restart(self, victim: DemoNode, who: str) -> None:
        """Kill a node under load, wait for its replicas to be rescheduled, then restart it."""
        from orca.client import open_client

        survivors = [node for node in self.nodes if node is not victim]
        load = Load(survivors)
        rate = round(1 / REQUEST_EVERY_S)
        self.say(f"Killing {victim.name}{who} while sending {rate} requests per second through the others", "bold")
        async with open_client(survivors[0].address) as client:
            dead = await self._id_of(client, victim.name)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(load.run)
                await trio.sleep(1)
                killed = time.monotonic()
                await victim.kill()
                await _until(lambda: self._runs_without(client, dead), "replicas to move to the remaining nodes")
                moved_s = time.monotonic() - killed
                await trio.sleep(max(0.0, AFTER_S - moved_s))
                nursery.cancel_scope.cancel()
            self._report_impact(load, killed, moved_s)
            self.say(f"Restarting {victim.name}: orca up", "bold")
            began = time.monotonic()
            await victim.start()
            await _until(self._all_list_all, "all nodes to rediscover each other")
            await _until(lambda: self._runs_without(client, None), f"exactly {len(self.nodes)} running replicas")
        self.result["rejoined_s"] = round(time.monotonic() - began, 3)
        self.say(f"  rejoined as the same node after {self.result['rejoined_s']:.1f} s, no duplicate replicas", "green")

    def _report_impact(self, load: Load, killed: float, moved_s: float) -> None:
        """Report the impact of the kill. Raises NotAvailableError if requests failed after `ROUTED_AROUND_S`."""
        late = [(at - killed, why) for at, why in load.failures if at - killed > ROUTED_AROUND_S]
        last_s = max((at - killed for at, _ in load.failures), default=-math.inf)
        self.result |= {
            "moved_s": round(moved_s, 3),
            "requests": load.answered + len(load.failures),
            "failed": len(load.failures),
            "failed_late": len(late),
            "last_failed_s": round(last_s, 3) if load.failures else None,
        }
        cost = f"{len(load.failures)} failed, the last {last_s:.2f} s after the kill" if load.failures else "0 failed"
        self.say(f"  {load.answered + len(load.failures)} requests, {cost}", "green" if not late else "red")
        self.say(f"  its replicas were rescheduled after {moved_s:.1f} s", "green")
        if late:
            at, why = late[0]
            raise NotAvailableError(
                f"{len(late)} requests failed more than {ROUTED_AROUND_S:g} s after the kill; at {at:.1f} s: {why}"
            )

    async def _settled_status(self, client: NodeClient) -> StatusReply:
        """Return a status with all replicas ready. A restarted node learns of them later than its peers."""
        seen: list[StatusReply] = []

        async def is_settled() -> bool:
            seen.append(await client.status())
            return [service.ready for service in seen[-1].services] == [len(self.nodes)]

        await _until(is_settled, f"{self.nodes[0].name} to see all replicas")
        return seen[-1]

    async def _id_of(self, client: NodeClient, name: str) -> NodeId:
        members = (await client.nodes()).members
        return next(one.id for one in members if one.name == name and one.id is not None)

    async def _runs_without(self, client: NodeClient, dead: NodeId | None) -> bool:
        """Return whether exactly the desired number of replicas is ready, with none on `dead`."""
        replicas = _running(await _service(client))
        return sum(replicas.values()) == len(self.nodes) and dead not in replicas


async def _service(client: NodeClient) -> ServiceView:
    (found,) = (await client.services()).services
    return found


def _running(service: ServiceView) -> dict[NodeId, int]:
    """Count the ready replicas on each node."""
    counts: dict[NodeId, int] = {}
    for replica in service.allocations:
        if replica.is_ready and replica.silent_ms is None:
            counts[replica.node] = counts.get(replica.node, 0) + 1
    return counts


async def _until(look: Callable[[], Any], what: str) -> None:
    """Poll until `look` returns true. Raises NotAvailableError after `SETTLE_S_MAX`."""
    why = ""
    with trio.move_on_after(SETTLE_S_MAX):
        while True:
            try:
                if await look():
                    return
            except OrcaError as error:
                why = f": {error.message}"
            await trio.sleep(_POLL_S)
    raise NotAvailableError(f"timed out after {SETTLE_S_MAX:g} s waiting for {what}{why}")
