"""A client that was installed from source assembles the servers' parts, and accepts only the pinned inputs."""

import tarfile

import pytest

from orca.bundle.lock import read_lock
from orca.bundle.own_code import Release
from orca.bundle.parts import Part, cache_dir, obtain, required_parts
from orca.bundle.wheels import run_pip
from orca.errors import NotAvailableError
from tests.support.bundles import PLATFORM


@pytest.fixture(autouse=True)
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def interpreter_part():
    return required_parts(Release("0.6.0-a", {}), PLATFORM)[0]


def test_part_is_assembled_once_and_again_if_it_is_damaged():
    part = Part("sample-1", "making it", lambda archive: archive.add("file", b"content"))
    announced = []

    path = obtain(part, announced.append)
    assert obtain(part, announced.append) == path
    assert announced == [f"making it; the result is kept in {path.parent}"]

    for damaged in (path.read_bytes()[:-1], b""):
        path.write_bytes(damaged)
        with tarfile.open(obtain(part, announced.append)) as archive:
            assert archive.extractfile("file").read() == b"content"


def test_python_with_another_checksum_is_rejected(tmp_path, monkeypatch):
    channel = tmp_path / "my mirror/conda-forge" / PLATFORM
    channel.mkdir(parents=True)
    for name in read_lock().interpreter[PLATFORM]:
        (channel / name).write_text("something else")
    monkeypatch.setenv("CONDA_CHANNEL_ALIAS", (tmp_path / "my mirror").as_uri())

    with pytest.raises(NotAvailableError, match="wrong checksum"):
        obtain(interpreter_part(), lambda _: None)

    assert not list(cache_dir().iterdir())


def test_missing_mirror_names_the_setting(tmp_path, monkeypatch):
    monkeypatch.setenv("CONDA_CHANNEL_ALIAS", (tmp_path / "none").as_uri())

    with pytest.raises(NotAvailableError, match="cannot download") as raised:
        obtain(interpreter_part(), lambda _: None)

    assert "$CONDA_CHANNEL_ALIAS" in raised.value.hint


def test_wheel_with_another_checksum_is_rejected(tmp_path):
    (tmp_path / "sample-1-py3-none-any.whl").write_text("something else")
    options = ("--no-index", f"--find-links={tmp_path}", f"--dest={tmp_path}/out")

    with pytest.raises(NotAvailableError, match="DO NOT MATCH THE HASHES"):
        run_pip({"sample==1": ("0" * 64,)}, "download", *options)
