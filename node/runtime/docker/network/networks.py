"""Project networks, created on first use and removed with their last container.

Before version 25, Docker lets simultaneous requests create several networks with one name, and then rejects every use
of that name as ambiguous. Each node therefore checks after creating one, and all nodes keep the same one.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager, suppress
from functools import partial
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any, Final

import trio

from node.runtime.docker.engine.detection import detect_engine, require_reachable
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.network.request import docker_networks, network_fields
from node.runtime.docker.ownership import LABEL_CLUSTER, owner_labels
from orca.errors import OrcaError, RuntimeFailedError
from orca.model.ids import ClusterId, ProjectName
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.spec.connectivity import definition_of, network_id
from orca.model.spec.network_options import BRIDGE_NAME, PLAIN_NETWORK, NetworkDefinition
from orca.model.spec.service import ServiceSpec

if TYPE_CHECKING:
    import docker

ATTEMPTS_MAX: Final = 3
DETACH_PAUSE_S: Final = 0.5


SubnetSource = Callable[[str, Collection[str]], Awaitable[str | None]]
"""Given a new network's name and the engine's subnets, returns its subnet, or None to let the engine choose."""


class Networks:
    """The networks used by this node's containers.

    `users` counts each network's known containers plus creations in progress, so that it is not removed before use.
    `bridges` has the host interface of each network that was ensured.
    """

    def __init__(self, cluster: ClusterId, calls: SdkPool) -> None:
        self._cluster = cluster
        self._calls = calls
        self._known: dict[tuple[ProjectName, str], str] = {}
        self._unusual: set[str] = set()
        self._engine = ContainerEngine()
        self._creating = trio.Lock()
        self.users: Counter[str] = Counter()
        self.bridges: dict[str, str] = {}
        self.subnet_source: SubnetSource | None = None

    def forget(self) -> None:
        """Clear the cache, because the networks may have been changed externally."""
        self._known.clear()

    @asynccontextmanager
    async def in_use(self, names: tuple[str, ...]) -> AsyncGenerator[None]:
        """Protect `names` from removal by this node inside the block; if it fails, remove those left unused."""
        self.users.update(names)
        try:
            yield
        except OrcaError:
            self.forget()
            self.users.subtract(names)
            await self.remove_unused(names)
            raise
        except BaseException:
            self.users.subtract(names)
            raise
        self.users.subtract(names)

    async def ensure(self, spec: ServiceSpec) -> tuple[str, ...]:
        """Ensure that the spec's networks exist and return their actual names.

        Safe for concurrent calls and nodes. If the name of a project's network has another owner on this engine, the
        cluster ID is appended. An existing network with an explicit name is used regardless of its owner.
        """
        names = []
        for name, network in docker_networks(spec).items():
            key = (spec.project, name)  # `eu-default` in project `shop` has the same name as `default` in `shop-eu`
            if key not in self._known:
                async with self._creating:  # two new networks must not pick the same subnet
                    if key not in self._known:
                        self._known[key] = await self._ensure_one(spec, network, name)
            elif definition_of(spec, network).name:  # others may change a shared network
                self._known[key] = await self._ensure_one(spec, network, name)
            names.append(self._known[key])
        if names:
            require_reachable(self._engine, spec, (self.bridges.get(name, "") for name in names))
        return tuple(names)

    def allow_discovery(self, names: tuple[str, ...]) -> bool:
        """Return whether all of these ensured networks are bridges that the rules of service discovery match."""
        return not self._engine.network_problem and self._unusual.isdisjoint(names)

    async def _ensure_one(self, spec: ServiceSpec, network: str, name: str) -> str:
        definition = definition_of(spec, network)
        self._engine = await detect_engine(self._calls)
        try:
            subnet = await self._new_subnet(name, definition)
            identity = network_id(spec, network)
            call = partial(_find_or_create, name, identity, self._cluster, spec.project, definition, subnet=subnet)
            found = await self._calls.change("create_network", f"network {name}", call)
        except DockerApiError as refusal:
            raise as_error(refusal, f"create network {name}") from refusal
        if found is None:
            raise RuntimeFailedError(
                f"Docker could not create network {name}: the name is taken by a network outside this cluster",
                hint=f"Rename or remove it (`docker network rm {name}`).",
            )
        actual = str(found["Name"])
        if definition.internal and not found.get("Internal"):
            raise RuntimeFailedError(
                f"network {actual} must be internal, but it exists on this node with outside access",
                hint=f"Choose another name, or remove it (`docker network rm {actual}`).",
            )
        is_usual = found.get("Driver") == "bridge" and BRIDGE_NAME not in (found.get("Options") or {})
        (self._unusual.discard if is_usual else self._unusual.add)(actual)
        self.bridges[actual] = bridge_name(found["Id"])
        return actual

    async def _new_subnet(self, name: str, definition: NetworkDefinition) -> str | None:
        """Return the subnet to give a network if it has to be created; None to leave that to its definition."""
        is_custom = definition.pools or definition.ipam_driver or (definition.driver or "bridge") != "bridge"
        if self.subnet_source is None or is_custom:
            return None
        listed = await self._calls.query("list_networks", lambda client: client.networks())
        if any(one.get("Name") == name for one in listed):
            return None
        pools = (pool for one in listed for pool in (one.get("IPAM") or {}).get("Config") or ())
        return await self.subnet_source(name, [pool["Subnet"] for pool in pools if pool.get("Subnet")])

    async def last_address(self, name: str) -> str:
        """Return the IPv4 address that a network gives out last; empty if it has none. Raises DockerApiError."""
        network = await self._calls.query("networks", lambda client: client.inspect_network(name))
        subnets = (ip_network(pool["Subnet"]) for pool in network["IPAM"].get("Config") or () if pool.get("Subnet"))
        return next((str(subnet[-2]) for subnet in subnets if subnet.version == 4), "")

    async def remove_unused(self, names: tuple[str, ...]) -> None:
        """Remove the networks in `names` that have no containers, on a best-effort basis."""
        for name in names:
            for _ in range(ATTEMPTS_MAX):
                if self.users[name] > 0 or await self._remove(name):
                    break
                await trio.sleep(DETACH_PAUSE_S)

    async def _remove(self, name: str) -> bool:
        """Remove a network; return False if a container that is being removed is still attached."""
        del self.users[name]
        self.bridges.pop(name, None)
        self._known = {base: real for base, real in self._known.items() if real != name}
        try:
            await self._calls.end("remove_network", f"network {name}", partial(_remove, name, self._cluster))
        except DockerApiError as refusal:
            # Another node's containers use it, or it is already removed; both are fine.
            return not refusal.is_network_in_use()
        except OrcaError:
            return True  # engine unavailable; a later removal cleans up
        return True


def bridge_name(network_id: str) -> str:
    """Return the host interface of a bridge network."""
    return f"br-{network_id[:12]}"


def _find_or_create(
    name: str,
    compose_name: str,
    cluster: ClusterId,
    project: ProjectName,
    definition: NetworkDefinition,
    client: docker.APIClient,
    *,
    subnet: str | None,
) -> dict[str, Any] | None:
    """Return the network to use for `name`, or None if others have taken every candidate name. Blocks."""
    if definition.pools:
        # A subnet can exist once per host, so a project that comes from Compose stays on the network that holds it.
        subnets = {pool.subnet for pool in definition.pools}
        for network in _named(client, compose_name):
            if subnets <= {pool.get("Subnet") for pool in network["IPAM"].get("Config") or ()}:
                return network
    # Containers may be on the second name from when the first had another owner, and new ones must join them.
    fallback, labels = f"{name}-{cluster}", owner_labels(cluster, project)
    has_moved = not definition.name and any(_owner(one, labels) == labels for one in _named(client, fallback))
    for candidate in (fallback,) if has_moved else (name, fallback):
        for _ in range(ATTEMPTS_MAX):
            own, foreign = ensure_network(client, candidate, labels, definition, subnet)
            if foreign:
                _remove_idle(client, own)
                if definition.name:
                    return foreign[0]
                break
            if own:
                return own[0]
    return None


def ensure_network(
    client: docker.APIClient,
    name: str,
    labels: dict[str, str],
    definition: NetworkDefinition = PLAIN_NETWORK,
    subnet: str | None = None,
) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Create the network `name` if there is none, and remove idle duplicates that have the owner `labels`.

    Returns the networks of that name with this owner, and those with another. Blocks.
    """
    import docker.errors

    found = _named(client, name)
    if not found:
        fields = network_fields(definition)
        if subnet is not None:
            fields["ipam"]["Config"] = [{"Subnet": subnet}]
        try:
            client.create_network(name, check_duplicate=True, labels=definition.labels | labels, **fields)
        except docker.errors.APIError as error:
            if subnet is not None and "overlap" in str(error.explanation):  # something else has just taken it
                return ensure_network(client, name, labels, definition)
            if "already exists" not in str(error.explanation):
                raise
        found = _named(client, name)
    own = [network for network in found if _owner(network, labels) == labels]
    _remove_idle(client, own[1:])
    return own, [network for network in found if network not in own]


def _named(client: docker.APIClient, name: str) -> list[dict[str, Any]]:
    """Return the networks called `name`: those with running containers first, then the oldest."""
    import docker.errors

    found = []
    for listed in client.networks(names=[name]):
        if listed.get("Name") == name:
            with suppress(docker.errors.NotFound):
                found.append(client.inspect_network(listed["Id"]))  # a listing omits the containers
    return sorted(found, key=lambda network: (not network.get("Containers"), network["Created"], network["Id"]))


def _owner(network: dict[str, Any], labels: dict[str, str]) -> dict[str, str]:
    return {key: value for key, value in (network.get("Labels") or {}).items() if key in labels}


def _remove_idle(client: docker.APIClient, networks: list[dict[str, Any]]) -> None:
    import docker.errors

    for network in networks:
        with suppress(docker.errors.APIError):  # it is in use, or another node is removing it
            client.remove_network(network["Id"])


def _remove(name: str, cluster: ClusterId, client: docker.APIClient) -> None:
    # The engine would remove a network under a stopped container, which then could not start again.
    if not client.containers(quiet=True, all=True, filters={"network": [name]}):
        for network in client.networks(names=[name], filters={"label": f"{LABEL_CLUSTER}={cluster}"}):
            if network.get("Name") == name:
                client.remove_network(network["Id"])
