"""Find, stop and restart the containers that Docker Compose created on this engine."""

import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.ownership import LABEL_CLUSTER, LABEL_PROJECT
from node.runtime.docker.running_containers import running_with_mounts
from orca.errors import OrcaError
from orca.model.ids import ProjectName
from orca.model.projects.compose_adoption import ComposeContainer

if TYPE_CHECKING:
    import docker

_LABEL: Final = "com.docker.compose."


class ComposeProjects:
    """Calls raise RuntimeFailedError or RuntimeUnavailableError."""

    def __init__(self, calls: SdkPool) -> None:
        self._calls = calls

    async def containers(self, name: str) -> tuple[ComposeContainer, ...]:
        """Return the containers of project `name`, including stopped ones but not those of `docker compose run`."""

        def inspect(client: docker.APIClient) -> list[ComposeContainer]:
            import docker.errors

            found = []
            for one in client.containers(all=True, filters={"label": f"{_LABEL}project={name}"}):
                if _is_of_compose(one) and (
                    one["Labels"].get(f"{_LABEL}oneoff") != "True" or one["State"] == "running"
                ):
                    with suppress(docker.errors.NotFound):
                        found.append(_read_container(client.inspect_container(one["Id"])))
            return found

        return tuple(sorted(await self._query(inspect), key=lambda one: (one.service, one.number, one.name)))

    async def volumes(self) -> dict[str, dict[str, str]]:
        """Return the Docker names of Compose's volumes, by project and key."""
        found: dict[str, dict[str, str]] = {}
        listed = await self._query(lambda client: client.volumes(filters={"label": f"{_LABEL}volume"}))
        for one in listed.get("Volumes") or ():
            found.setdefault(one["Labels"].get(f"{_LABEL}project", ""), {})[one["Labels"][f"{_LABEL}volume"]] = one[
                "Name"
            ]
        return found

    async def names(self) -> set[str]:
        """Return the projects that have containers."""
        listed = await self._query(lambda client: client.containers(all=True, filters={"label": f"{_LABEL}project"}))
        return {one["Labels"][f"{_LABEL}project"] for one in listed if _is_of_compose(one)}

    async def services_writing(self, volume: str) -> dict[str, str]:
        """Return the running Compose containers that write to `volume`, each with its service."""
        return {
            one["Names"][0].lstrip("/"): one["Labels"][f"{_LABEL}service"]
            for one in await self._query(lambda client: running_with_mounts(client, {"volume": volume}))
            if _is_of_compose(one) and volume in _written(one)
        }

    async def written_by_orca(self, project: ProjectName) -> set[str]:
        """Return the volumes and host paths that running replicas of `project` write to."""
        listed = await self._query(lambda client: running_with_mounts(client, {"label": f"{LABEL_PROJECT}={project}"}))
        return {source for one in listed for source in _written(one)}

    async def host_ports(self, container: ComposeContainer) -> set[int]:
        """Return the host ports of a container, whether or not it runs."""
        config = await self._query(lambda client: client.inspect_container(container.id)["HostConfig"])
        places = (bound for bindings in (config.get("PortBindings") or {}).values() for bound in bindings or ())
        return {int(bound["HostPort"]) for bound in places if bound["HostPort"].isdecimal()}

    async def published_ports(self, containers: Sequence[ComposeContainer]) -> dict[int, int]:
        """Return the TCP ports that the running `containers` publish on every address, each with its target."""

        def inspect(client: docker.APIClient) -> dict[int, int]:
            import docker.errors

            bindings: list[tuple[str, Any]] = []
            for container in containers:
                with suppress(docker.errors.NotFound):
                    if container.is_running:
                        host_config = client.inspect_container(container.id)["HostConfig"]
                        bindings += (host_config.get("PortBindings") or {}).items()
            return {
                int(bound["HostPort"]): int(target.removesuffix("/tcp"))
                for target, places in bindings
                for bound in places or ()
                if target.endswith("/tcp") and bound["HostPort"].isdecimal() and bound["HostIp"] in {"", "0.0.0.0"}  # noqa: S104
            }

        return await self._query(inspect)

    async def stop(self, containers: Sequence[ComposeContainer]) -> None:
        """Stop dependents first, each with its own grace period, and keep Docker from ever restarting them."""

        def stop(one: ComposeContainer, client: docker.APIClient) -> None:
            import docker.errors

            with suppress(docker.errors.NotFound):  # that of `docker compose run --rm` removes itself
                if one.restart != "no":
                    _set_restart_policy(client, one.id, "no", 0)
                client.stop(one.id, timeout=client.inspect_container(one.id)["Config"].get("StopTimeout") or 10)

        for wave in reversed(list(_waves(containers))):
            await self._each(wave, "stop", stop)

    async def restore(self, containers: Sequence[ComposeContainer]) -> None:
        """Undo `stop`. A container that fails to start does not keep the others from starting."""

        def restore(one: ComposeContainer, client: docker.APIClient) -> None:
            if one.restart != "no":
                _set_restart_policy(client, one.id, one.restart, one.restart_attempts)
            if one.is_running:
                client.start(one.id)

        errors = []
        for wave in _waves(containers):
            try:
                await self._each(wave, "start", restore)
            except OrcaError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def _each(
        self,
        containers: Sequence[ComposeContainer],
        verb: str,
        call: Callable[[ComposeContainer, docker.APIClient], None],
    ) -> None:
        errors: list[OrcaError] = []

        async def run(one: ComposeContainer) -> None:
            try:
                await _converted(self._calls.end(verb, one.id, lambda client: call(one, client)), f"{verb} {one.name}")
            except OrcaError as error:
                errors.append(error)

        async with trio.open_nursery() as nursery:
            for one in containers:
                nursery.start_soon(run, one)
        if errors:
            raise errors[0]

    async def _query[T](self, call: Callable[[docker.APIClient], T]) -> T:
        return await _converted(self._calls.query("compose", call), "list Compose projects")


async def _converted[T](call: Awaitable[T], task: str) -> T:
    try:
        return await call
    except DockerApiError as refusal:
        raise as_error(refusal, task) from refusal


def _set_restart_policy(client: Any, container: str, name: str, attempts: int) -> None:
    client.update_container(container, restart_policy={"Name": name, "MaximumRetryCount": attempts})


def _is_of_compose(listed: dict[str, Any]) -> bool:
    """An image that Compose built passes its project and service labels on to every container, even Orca's."""
    labels = listed.get("Labels") or {}
    return {f"{_LABEL}config-hash", f"{_LABEL}service"} <= labels.keys() and LABEL_CLUSTER not in labels


def _written(container: dict[str, Any]) -> list[str]:
    mounts = (one for one in container.get("Mounts") or () if one.get("RW") and one["Type"] in {"volume", "bind"})
    return [one.get("Name") or os.path.realpath(one["Source"]) for one in mounts]


def _read_container(found: dict[str, Any]) -> ComposeContainer:
    labels, policy = found["Config"]["Labels"], found["HostConfig"].get("RestartPolicy") or {}
    number, mounts = labels.get(f"{_LABEL}container-number", ""), found.get("Mounts") or ()
    return ComposeContainer(
        id=found["Id"],
        name=found["Name"].lstrip("/"),
        service=labels[f"{_LABEL}service"],
        number=int(number) if number.isdecimal() and labels.get(f"{_LABEL}oneoff") != "True" else 0,
        is_running=found["State"]["Running"],
        restart=policy.get("Name") or "no",
        restart_attempts=policy.get("MaximumRetryCount", 0),
        depends_on=tuple(one.partition(":")[0] for one in labels.get(f"{_LABEL}depends_on", "").split(",") if one),
        volumes={one["Destination"]: one["Name"] for one in mounts if one["Type"] == "volume"},
        binds={one["Destination"]: os.path.realpath(one["Source"]) for one in mounts if one["Type"] == "bind"},
        writes=tuple(_written(found)),
    )


def _waves(containers: Sequence[ComposeContainer]) -> Iterator[list[ComposeContainer]]:
    """Yield groups of containers, each after those that it depends on."""
    left = list(containers)
    while left:
        waiting = {one.service for one in left}
        wave = [one for one in left if waiting.isdisjoint(one.depends_on)] or left
        yield wave
        left = [one for one in left if one not in wave]
