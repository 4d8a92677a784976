"""Which relative binds are shipped, and that a bundle unpacks to the same files."""

import os

import pytest

from node.app_data.volumes.config_bundles import unpack_bundle
from node.services.settings_files import choose_mounts
from orca.cli.services.service_files import FileOptions, load_files
from orca.errors import InvalidRequestError
from orca.model.deploys.requests import DeployRequest
from orca.model.spec.config_bundle import BUNDLE_BYTES_MAX, BundleEntry, EntryKind, decode_bundle, encode_bundle
from orca.specs.file_loader import load_path
from tests.support.node.latest_schema import Upgraded


def load(directory, *volumes, is_foreign=False):
    """Load a project with one service for each of `volumes`."""
    (directory / "html").mkdir(parents=True, exist_ok=True)
    for name in ("nginx.conf", "app.db", "acme.json", "html/index.html"):
        (directory / name).write_text(name)
    services = "".join(f"  s{n}:\n    image: x\n    volumes:\n      - {one}\n" for n, one in enumerate(volumes))
    (directory / "compose.yaml").write_text(f"name: p\nservices:\n{services}")
    return load_files([str(directory)], FileOptions(is_foreign=is_foreign))


@pytest.mark.parametrize(
    ("volume", "is_shipped"),
    [
        ("./nginx.conf:/etc/nginx.conf", False),
        ("./html:/html:ro", True),
        ("./app.db:/app.db:ro,z", True),
        ("{type: bind, source: html, target: /html, read_only: true}", True),
        ("./nginx.conf:/nginx.conf:rw", False),
        ("{type: bind, source: ./nginx.conf, target: /n, read_only: false}", False),
        ("{type: bind, source: ./html, target: /html, read_only: true, x-orca-shared: true}", False),
        ("./html:/html", False),
        ("./app.db:/app.db", False),
        ("./acme.json:/etc/traefik/acme.json", False),
        ("./missing:/missing:ro", False),
        ("/etc/hosts:/hosts:ro", False),
    ],
)
def test_only_a_read_only_bind_is_shipped(tmp_path, volume, is_shipped):
    given = load(tmp_path, volume)
    assert (given.specs[0].mounts[0].content in given.blobs) == is_shipped


@pytest.mark.parametrize("writer", ["./html:/out", "./html/uploads:/out", ".:/out"])
def test_directory_that_another_service_writes_is_not_shipped(tmp_path, writer):
    assert load(tmp_path, "./html:/html:ro", writer).blobs == {}


@pytest.mark.parametrize("case", ["local", "remote", "limited token", "was shipped", "was writable"])
def test_settings_file_from_the_previous_cli_is_writable_where_that_is_possible(tmp_path, case):
    given = load(tmp_path, "./acme.json:/app/config.json:ro", "./acme.json:/seen.json:ro")
    load(tmp_path, "./acme.json:/app/config.json", "./acme.json:/seen.json:ro")
    unshipped = load_path(tmp_path).specs
    cluster = Upgraded.running()
    cluster.put(*{"was shipped": given.specs, "was writable": unshipped}.get(case, ()))
    files = () if case in {"remote", "was writable"} else (str(tmp_path / "acme.json"),)
    request = DeployRequest(specs=given.specs, host_binds={spec.id: spec.mounts for spec in unshipped})
    chosen, warnings = choose_mounts(cluster.state, request, files, is_confined=case == "limited token")
    assert chosen.specs == (unshipped if case in {"local", "was writable"} else given.specs)
    assert len(warnings) == 1


def test_another_checkout_gives_the_same_spec(tmp_path):
    assert load(tmp_path / "a", "./html:/h:ro").specs == load(tmp_path / "b", "./html:/h:ro", is_foreign=True).specs


def test_oversized_bind_stays_on_the_host_with_a_warning(tmp_path):
    (tmp_path / "big").write_bytes(bytes(BUNDLE_BYTES_MAX + 1))
    given = load(tmp_path, "./big:/big:ro")
    assert given.blobs == {}
    assert given.warnings[0].startswith("compose.yaml:6: ./big is not shipped")


@pytest.mark.parametrize("source", ["../private", "./link"])
def test_pushed_tree_cannot_ship_files_of_the_node(tmp_path, source):
    (tmp_path / "private").write_text("secret")
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree/link").symlink_to(tmp_path / "private")
    with pytest.raises(InvalidRequestError):
        load(tmp_path / "tree", f"{source}:/x:ro", is_foreign=True)


def test_bundle_keeps_names_modes_and_links(tmp_path):
    source, out, odd = tmp_path / "html", tmp_path / "out/mount", os.fsdecode(b"caf\xe9")
    (source / "empty").mkdir(parents=True)
    for name, mode in ((odd, 0o755), ("key", 0o600)):
        (source / name).write_bytes(b"\0\r\n")
        (source / name).chmod(mode)
    (source / "link").symlink_to("../nginx.conf")
    (bundle,) = load(tmp_path, "./html:/html:ro").blobs.values()
    (tmp_path / "bundle").write_bytes(bundle)
    unpack_bundle(tmp_path / "bundle", out)
    assert {one.name: one.lstat().st_mode for one in out.iterdir()} == {
        one.name: one.lstat().st_mode for one in source.iterdir()
    }
    assert (out / odd).read_bytes() == b"\0\r\n"
    assert str((out / "link").readlink()) == "../nginx.conf"


@pytest.mark.parametrize("path", [(), (b"..",), (b"/etc",), (b"link",), (b"link", b"x"), (b"absent", b"x")])
def test_bundle_cannot_write_outside_its_root(path):
    entries = [
        BundleEntry(path=(), kind=EntryKind.DIRECTORY, mode=0o755),
        BundleEntry(path=(b"link",), kind=EntryKind.SYMLINK, mode=0o755, content=b"/etc"),
        BundleEntry(path=path, kind=EntryKind.FILE, mode=0o644),
    ]
    with pytest.raises(ValueError, match="not a new name"):
        decode_bundle(encode_bundle(entries))


def test_bundle_cannot_be_a_link_to_a_host_path():
    with pytest.raises(ValueError, match="root"):
        decode_bundle(encode_bundle([BundleEntry(path=(), kind=EntryKind.SYMLINK, mode=0o755, content=b"/")]))
