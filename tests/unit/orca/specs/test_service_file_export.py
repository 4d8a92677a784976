"""An exported spec reads back as the same spec."""

import enum
import types
import typing

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orca.cli.services.service_files import FileOptions, load_files
from orca.errors import InvalidSpecError
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.specs.service_file_export import export_specs, inexact_fields
from orca.specs.stored_content import blob_path
from tests.support.paths import ROOT

EXAMPLES = ROOT / "orca" / "examples"
DIGEST = "sha256:" + "ab" * 32
PINNED = {"ContainerImage.digest", "ContainerImage.volumes", "ContainerImage.origin"}
"""The cluster fills these in, and neither returns nor accepts them."""
VALUES = {
    "ContainerImage.stop_signal": "SIGINT",
    "ContainerImage.extra_hosts": ("db:10.0.0.5",),
    "IngressSpec.proxy_protocol": 2,
    "PlacementSpec.architecture": "arm64",
    "ScaleSpec.cpu_percent": 70,
    "FailoverSpec.standbys": 3,
    "RouteSpec.methods": ("GET",),
    "RouteRules.hold": ("GET",),
    "WasmModule.module": DIGEST,
    "FileSpec.content": DIGEST,
    "MountSpec.content": DIGEST,
}
"""Values for fields that a file normalizes or restricts."""
COMPANIONS = {
    "FileSpec.target": {"is_fence": True},
    "FileSpec.mode": {"is_fence": True},
    "FileSpec.uid": {"is_fence": True},
    "FileSpec.gid": {"is_fence": True},
    "MountOptions.is_external": {"engine_name": "word"},
    "RouteSpec.new_path": {"strip_path": True},
    "ScaleSpec.idle_s": {"copies_min": 0},
    "ScheduleSpec.time_zone": {"cron": "word"},
    "ScheduleSpec.timeout_s": {"cron": "word"},
    "ScheduleSpec.missed": {"cron": "word"},
    "ScheduleSpec.overlap": {"cron": "word"},
}
"""Other fields that must be set for a field to be valid."""


def samples(kind):
    """Yield values of a type, labeled. Those of a struct set one field each, so that every field is covered."""
    kind = getattr(kind, "__value__", kind)
    kind = getattr(kind, "__supertype__", kind)
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin is typing.Annotated:
        yield from samples(arguments[0])
    elif origin in {typing.Union, types.UnionType}:
        for one in arguments:
            yield from [("None", None)] if one is type(None) else samples(one)
    elif origin is tuple:
        yield from ((label, (value,)) for label, value in samples(arguments[0]))
    elif origin is dict:
        yield from ((label, {"default": value}) for label, value in samples(arguments[1]))
    elif issubclass(kind, msgspec.Struct):
        yield from struct_samples(kind)
    elif issubclass(kind, enum.Enum):
        yield from ((one.value, one) for one in kind)
    else:
        plain = {str: ["word"], int: [7, 3 * 2**10], float: [0.0, 1.5, 90.0, 1 / 3], bool: [True, False]}[kind]
        yield from ((repr(value), value) for value in plain)


def struct_samples(kind):
    def values_of(field):
        name = f"{kind.__name__}.{field.name}"
        return [("", VALUES[name])] if name in VALUES else list(samples(field.type))

    fields = [one for one in msgspec.structs.fields(kind) if f"{kind.__name__}.{one.name}" not in PINNED]
    required = {one.name: values_of(one)[0][1] for one in fields if one.required}
    for field in fields:
        default = field.default_factory() if callable(field.default_factory) else field.default
        companions = COMPANIONS.get(f"{kind.__name__}.{field.name}", {})
        for label, value in values_of(field):
            if value != default:
                yield f"{field.name}.{label}", kind(**{**required, **companions, field.name: value})


def test_every_field_of_a_spec_reads_back():
    """The samples come from the types, so a new field fails here until it is both written and read."""
    found = dict(samples(ServiceSpec))
    assert len(found) > 400
    assert {label: inexact for label, spec in found.items() if (inexact := inexact_fields(spec))} == {}


@given(st.dictionaries(*[st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"))] * 2))
def test_any_text_reads_back(env):
    assert inexact_fields(ServiceSpec(name="web", source=ContainerImage(image="web"), env=env)) == ()


def test_spec_that_no_file_can_express_is_reported():
    source = ContainerImage(image="web", stop_signal="lowercase")
    assert inexact_fields(ServiceSpec(name="web", source=source)) == ("source",)


def exported(tmp_path, given):
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "service.toml").write_text(export_specs(given.specs))
    return [str(tmp_path / "out")]


@pytest.mark.parametrize("example", sorted(path.name for path in EXAMPLES.iterdir()))
def test_bundled_examples_read_back(example, tmp_path):
    given = load_files([str(EXAMPLES / example)], FileOptions())
    assert load_files(exported(tmp_path, given), FileOptions()).specs == given.specs


def test_compose_project_with_settings_that_imply_others_reads_back(tmp_path):
    (tmp_path / "app.conf").write_text("setting")
    (tmp_path / "compose.yaml").write_text("""
services:
  vpn:
    image: vpn
    ports: ["8080:80", "53:53/udp"]
    devices: [/dev/net/tun]
    restart: on-failure:3
    healthcheck: {test: "true", interval: 1m30s}
    networks: {outside: {aliases: [gate]}, default: {}}
  app:
    image: app
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy, restart: true, required: false}}
    volumes: ["./app.conf:/etc/app.conf:ro,z", "share:/data:nocopy"]
    tmpfs: ["/run:size=1m,noexec"]
    deploy: {update_config: {order: start-first}}
networks: {outside: {external: true}}
volumes: {share: {driver_opts: {type: nfs, o: addr=10.0.0.1, device: ":/share"}}}
""")
    given = load_files([str(tmp_path)], FileOptions())
    assert load_files(exported(tmp_path, given), FileOptions()).specs == given.specs


def test_content_next_to_the_file_is_uploaded_unless_it_was_changed(tmp_path):
    given = load_files([str(EXAMPLES / "hello")], FileOptions())
    paths = exported(tmp_path, given)
    ((digest, content),) = given.blobs.items()
    blob = tmp_path / "out" / blob_path(digest)
    blob.parent.mkdir()
    blob.write_bytes(content)
    assert load_files(paths, FileOptions()).blobs == given.blobs
    blob.write_bytes(b"other")
    with pytest.raises(InvalidSpecError) as refused:
        load_files(paths, FileOptions())
    assert [one.key for one in refused.value.problems] == ["service[0].module.digest"]
