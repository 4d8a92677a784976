"""Spec diffs show every changed field by name and no secret values."""

from typing import Any

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st

from node.services.spec_diff import field_changes
from orca.model.ids import BlobDigest
from orca.model.spec.service import (
    ContainerImage,
    FileSpec,
    HttpCheck,
    MountSpec,
    PortSpec,
    ProbeSpec,
    Protocol,
    Resources,
    RouteSpec,
    ServiceSpec,
    Ulimit,
)
from orca.model.units import Bytes
from tests.support.consensus.desired_state import make_spec
from tests.support.example_counts import examples


def shown(before: ServiceSpec | None, after: ServiceSpec | None) -> list[tuple[str, str, str]]:
    return [(one.key, one.before, one.after) for one in field_changes(before, after)]


def test_field_that_changed_is_shown_with_both_values() -> None:
    assert shown(make_spec(image="web:1"), make_spec(image="web:2")) == [("source.image", '"web:1"', '"web:2"')]


def test_value_at_its_default_is_shown_as_absent() -> None:
    assert shown(make_spec(), make_spec(replicas=3)) == [("replicas", "", "3")]


def test_one_more_port_does_not_show_the_others_as_changed() -> None:
    before = make_spec(ports=(PortSpec(port=80), PortSpec(port=90)))
    after = make_spec(ports=(PortSpec(port=70), PortSpec(port=80), PortSpec(port=90, host_port=9000)))
    assert shown(before, after) == [("ports.70.port", "", "70"), ("ports.90.host_port", "", "9000")]


def test_port_with_both_protocols_is_two_entries() -> None:
    udp = PortSpec(port=53, protocol=Protocol.UDP)
    before = make_spec(ports=(PortSpec(port=53), udp))
    after = make_spec(ports=(PortSpec(port=53, host_port=5353), udp))
    assert ("ports.53/tcp.host_port", "", "5353") in shown(before, after)


def test_ulimits_mounts_and_routes_are_shown_by_their_names() -> None:
    limits = (Ulimit(name="nofile", soft=1, hard=2),)
    before = ServiceSpec(name=make_spec().name, source=ContainerImage(image="x", ulimits=limits))
    after = ServiceSpec(
        name=make_spec().name,
        source=ContainerImage(image="x", ulimits=(Ulimit(name="nofile", soft=1, hard=3),)),
        mounts=(MountSpec(target="/d", source="data"),),
        routes=(RouteSpec(domain="a.example", path="/x"), RouteSpec()),
    )
    keys = [key for key, _, _ in shown(before, after)]
    assert keys == [
        "mounts./d.source",
        "mounts./d.target",
        "routes.*/.path",
        "routes.a.example/x.domain",
        "routes.a.example/x.path",
        "source.ulimits.nofile.hard",
    ]


def test_file_that_becomes_a_secret_is_shown_by_the_name_of_the_secret() -> None:
    digest = BlobDigest("sha256:" + "a" * 64)
    before, after = (
        make_spec(files=(FileSpec(target="/s", **one),)) for one in ({"content": digest}, {"secret": "db"})
    )
    assert shown(before, after) == [("files./s.content", f'"{digest}"', ""), ("files./s.secret", "", '"db"')]


PORTS = st.builds(
    PortSpec, port=st.integers(1, 3), protocol=st.sampled_from(Protocol), host_port=st.none() | st.just(8)
)
FIELDS: dict[str, st.SearchStrategy[Any]] = {
    "replicas": st.integers(0, 2),
    "env": st.dictionaries(st.sampled_from(["A", "A.B", "b"]), st.sampled_from(["", "1"]), max_size=2),
    "ports": st.lists(PORTS, max_size=3, unique_by=lambda one: (one.port, one.protocol)).map(tuple),
    "routes": st.lists(
        st.builds(RouteSpec, domain=st.sampled_from([None, "a"]), path=st.sampled_from(["/", "/x"]), port=st.none()),
        max_size=2,
        unique_by=lambda one: (one.domain, one.path),
    ).map(tuple),
    "readiness": st.none() | st.builds(ProbeSpec, check=st.builds(HttpCheck, path=st.sampled_from(["/", "/x"]))),
    "resources": st.builds(Resources, memory_bytes=st.sampled_from([None, Bytes(1)])),
    "internal": st.booleans(),
}
SPECS = st.fixed_dictionaries(FIELDS).map(lambda fields: make_spec(**fields))


@settings(max_examples=examples(300), deadline=None)
@given(SPECS, SPECS)
def test_diff_is_empty_only_for_equivalent_specs(before: ServiceSpec, after: ServiceSpec) -> None:
    def whole(spec: ServiceSpec) -> Any:
        plain = msgspec.to_builtins(spec)
        for key in ("ports", "routes"):
            plain[key] = sorted(plain.get(key, []), key=str)
        return plain

    assert (not field_changes(before, after)) == (whole(before) == whole(after))
    assert [(one.key, one.after, one.before) for one in field_changes(before, after)] == shown(after, before)


def test_mappings_of_one_container_port_do_not_hide_each_other() -> None:
    private, public = PortSpec(port=80, host_port=81, host_ip="127.0.0.1"), PortSpec(port=80, host_port=82)
    for ports in ((private, public), (public, private)):
        changes = shown(make_spec(ports=(private,)), make_spec(ports=ports))
        assert ("ports.80/tcp@0.0.0.0:82.host_port", "", "82") in changes


def test_routes_that_differ_in_a_header_value_do_not_hide_each_other() -> None:
    routes = tuple(RouteSpec(headers={"x-beta": value}, port=port) for value, port in (("a", 1), ("b", 2)))
    assert {after for key, _, after in shown(None, make_spec(routes=routes, ports=())) if key.endswith(".port")} == {
        "1",
        "2",
    }
