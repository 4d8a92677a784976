"""`orca inspect` and `orca status NAME`: find services, replicas and nodes by name, and describe them."""

from typing import Any

import msgspec

from orca.client.reads import NodeReads
from orca.commands.name_resolution import OneReplica, WholeService, resolve_service, resolve_target, slot_name
from orca.errors import ForbiddenError, NotFoundError
from orca.model.services.views import NodeView, StatusReply

type Resource = WholeService | OneReplica | NodeView


def find_resource(name: str, status: StatusReply, kind: str | None = None) -> Resource:
    """Resolve `name` as a service, a replica or a node, in that order, or only as `kind`.

    Raises NotFoundError or AmbiguousNameError.
    """
    if kind == "service":
        return WholeService(service=resolve_service(name, status.services))
    node = next((one for one in status.nodes if name in {one.facts.name, one.facts.id}), None)
    if kind == "node":
        if node is None:
            raise NotFoundError(f"no such node {name!r}", hint="see orca nodes")
        return node
    if node is not None and kind is None and not any(one.name == name for one in status.services):
        return node
    try:
        target = resolve_target(name, status.services)
    except NotFoundError as error:
        if kind is None and error.message.startswith("no such service or replica"):
            raise NotFoundError(f"no such service, replica or node {name!r}", hint=error.hint) from error
        raise
    if kind == "replica" and isinstance(target, WholeService):
        raise NotFoundError(f"{name!r} is a service, not a replica", hint=f"name a slot, as in {name}.1")
    return target


async def describe(client: NodeReads, resource: Resource) -> dict[str, Any]:
    """Return everything that the API knows about `resource`, with its `kind`."""
    fields = msgspec.structs.asdict
    if isinstance(resource, WholeService):
        reply = await client.service(resource.service.id, is_masked=True)
        return {"kind": "service", **fields(resource.service), "spec": reply.spec}
    if isinstance(resource, OneReplica):
        return {"kind": "replica", "name": slot_name(resource.copy), **fields(resource.copy)}
    facts = resource.facts
    found = {"kind": "node", "id": facts.id, "name": facts.name, **fields(resource)}
    try:
        care, members = await client.node_care(facts.id), (await client.nodes()).members
    except ForbiddenError:
        return found  # the token is limited to projects
    member = next((one for one in members if one.id == facts.id), None)
    return {**found, "labels": care.labels, "volumes": care.volumes, "member": member}
