"""The table of a limited token's reach is complete, is what the node enforces, and is what the manual says."""

from collections import Counter

import msgspec
import pytest
from msgspec import inspect
from msgspec.structs import replace

from node.api.caller import Caller
from node.api.permissions import Scope, authorize
from node.api.routing import NoQuery
from node.api.token_limits import BY_FIELD, LIMITS, Reach, settings
from node.services.host_access_policy import check_confined, check_nothing_added
from node.workloads.images.build_permissions import check_confined_options
from orca.errors import ForbiddenError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.deploys.requests import DeployRequest
from orca.model.images.build import BuildOptions
from orca.model.images.build_request import ImageBuild
from orca.model.spec.container_options import ContainerOptions, DeviceRequest, Hook
from orca.model.spec.file_standby import StandbySpec
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.network_options import AddressPool, NetworkAttachment, NetworkDefinition, NetworkOptions
from orca.model.spec.service import ContainerImage, MountKind, MountSpec, ServiceSpec, Ulimit, WasmModule
from tests.support.consensus.desired_state import Cluster
from tests.support.node.api.endpoints import ROUTES
from tests.unit.docs import token_limits as page

LIMITED = Caller(actor="token:ci", origin="test", role=ApiRole.ADMIN, projects=("blog",))
UNLIMITED = replace(LIMITED, projects=())
PLAIN = ServiceSpec(name="web", project="blog", source=ContainerImage(image="web"))


def structs_in(node, found):
    if isinstance(node, inspect.StructType):
        found.add(node.cls)
        parts = [one.type for one in node.fields]
    else:
        parts = [getattr(node, name) for name in ("type", "item_type", "value_type") if hasattr(node, name)]
        parts += [*getattr(node, "types", ()), *getattr(node, "item_types", ())]
    for part in parts:
        structs_in(part, found)
    return found


def test_every_field_has_exactly_one_entry():
    kinds = structs_in(inspect.type_info(tuple[DeployRequest, ImageBuild]), set())
    listed = [(kind, name) for one in LIMITS for kind, names in one.fields.items() for name in names.split()]
    assert Counter(listed) == Counter((kind, name) for kind in kinds for name in kind.__struct_fields__)
    for limit in LIMITS:
        assert limit.only.keys() <= {name for names in limit.fields.values() for name in names.split()}


@pytest.mark.parametrize("route", ROUTES, ids=lambda route: route.key)
def test_route_is_authorized_as_its_scope_says(route):
    """`permissions.txt` is the independent record of each route's scope."""
    path = {"project": "blog"}
    if route.permission.scope is Scope.CLUSTER:
        with pytest.raises(ForbiddenError):
            authorize(LIMITED, route.permission, path, NoQuery())
    else:
        authorize(replace(LIMITED, role=ApiRole.DEPLOYER), route.permission, path, NoQuery())


def image(**fields):
    return replace(PLAIN, source=ContainerImage(image="web", **fields))


def options(**fields):
    return image(options=ContainerOptions(**fields))


def network(**fields):
    return replace(PLAIN, network=NetworkOptions(**fields))


def definition(**fields):
    return network(definitions={"default": NetworkDefinition(**fields)})


def build(**fields):
    return ImageBuild(tag="blog-web", options=BuildOptions(**fields), project="blog", is_confined=True)


HOLDERS = {
    StandbySpec: lambda **given: HOLDERS[ServiceSpec](standby=StandbySpec(**given)),
    ServiceSpec: lambda **fields: replace(PLAIN, **fields),
    ContainerImage: image,
    ContainerOptions: options,
    Hook: lambda **fields: options(pre_stop=(Hook(command=("true",), **fields),)),
    DeviceRequest: lambda **fields: options(gpus=(DeviceRequest(**fields),)),
    Ulimit: lambda **fields: image(ulimits=(Ulimit(soft=1, hard=1, **fields),)),
    MountOptions: lambda **fields: replace(PLAIN, mounts=(MountSpec("/d", options=MountOptions(**fields)),)),
    NetworkOptions: network,
    NetworkDefinition: definition,
    AddressPool: lambda **fields: definition(pools=(AddressPool(**{"subnet": "10.9.0.0/24", **fields}),)),
    NetworkAttachment: lambda **fields: network(attachments={"default": NetworkAttachment(**fields)}),
    WasmModule: lambda **fields: replace(PLAIN, source=WasmModule(module="sha256:0", **fields)),
    BuildOptions: build,
}
# For the fields that are denied only with some values: those that are, and those that are not.
CONDITIONAL = {
    (ServiceSpec, "mounts"): (
        [(MountSpec("/a", source="data"), MountSpec("/d", MountKind.BIND, "/etc"))],
        [(MountSpec("/d", MountKind.BIND, "./conf", content="sha256:0"), MountSpec("/t", MountKind.TMPFS))],
    ),
    (ContainerImage, "cap_add"): ([("CHOWN", "SYS_ADMIN"), ("all",)], [("cap_chown", "KILL")]),
    (ContainerOptions, "security_opt"): ([("seccomp=unconfined",), ("label=disable",)], [("no-new-privileges",)]),
    (ContainerOptions, "oci_runtime"): (["nvidia"], ["runc"]),
    (ContainerOptions, "pid"): (["host"], ["service:db"]),
    (ContainerOptions, "ipc"): (["host"], ["shareable"]),
    (ContainerOptions, "cgroup"): (["host"], ["private"]),
    (ContainerOptions, "oom_score_adj"): ([-1], [1]),
    (NetworkOptions, "mode"): (["host", "bridge"], ["none", "service:db"]),
    (NetworkDefinition, "name"): (["shop_default"], []),
    (BuildOptions, "network"): (["host", "orca-shop-default"], ["none"]),
    (WasmModule, "allowed_hosts"): ([("a.com", "10.0.0.0/8"), ("127.0.0.1:80",)], [("*", "a.com")]),
    (Ulimit, "name"): (["rtprio", "nice"], ["nofile"]),
}


def example(node):
    match node:
        case inspect.Metadata():
            return example(node.type)
        case inspect.UnionType():
            return example(node.types[0])
        case inspect.VarTupleType():
            return (example(node.item_type),)
        case inspect.StructType():
            return node.cls(**{one.name: example(one.type) for one in node.fields if one.required})
    return {
        inspect.BoolType: True,
        inspect.IntType: 1,
        inspect.FloatType: 1.0,
        inspect.StrType: "x",
        inspect.DictType: {"a": "b"},
    }[type(node)]


def check(value):
    if isinstance(value, ImageBuild):
        check_confined_options(value)
    else:
        check_confined(LIMITED, value)
        check_nothing_added(Cluster().state, [value], LIMITED.projects)


@pytest.mark.parametrize(
    ("kind", "name"), [key for key, limit in BY_FIELD.items() if limit.reach in {Reach.DENIED, Reach.KEPT}]
)
def test_denied_field_is_denied(kind, name):
    if name in BY_FIELD[kind, name].only:
        denied, allowed = CONDITIONAL[kind, name]
    else:
        (field,) = (one for one in inspect.type_info(kind).fields if one.name == name)
        denied, allowed = [example(field.type)], []
    for value in denied:
        made = HOLDERS[kind](**{name: value})
        with pytest.raises(ForbiddenError):
            check(made)
        if isinstance(made, ServiceSpec):
            check_confined(UNLIMITED, made)
            check_nothing_added(Cluster().state, [made], ())
    for value in allowed:
        check(HOLDERS[kind](**{name: value}))


def test_field_without_an_entry_is_denied():
    class Later(msgspec.Struct):
        escape: bool = False

    assert list(settings(replace(PLAIN, network=Later()), Reach.DENIED)) == []
    assert list(settings(replace(PLAIN, network=Later(escape=True)), Reach.DENIED)) == ["escape"]


def test_project_keeps_the_privileges_that_it_has_and_gains_none():
    cluster, urgent = Cluster(), replace(PLAIN, preempts=True, priority=70)
    cluster.put(urgent, replace(image(privileged=True), project="shop"))
    check_nothing_added(cluster.state, [replace(urgent, name="web-run-1")], ("blog",))
    for spec in (replace(urgent, priority=100), image(privileged=True)):
        with pytest.raises(ForbiddenError, match="which no service of its project has now"):
            check_nothing_added(cluster.state, [spec], ("blog",))


def test_security_page_matches_the_table():
    text = page.PAGE.read_text()
    assert text == page.render(text), f"run {page.REGENERATE}"
