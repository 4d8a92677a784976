"""A node's system calls work on a build of Python that does not offer them."""

import errno
import os
import re
from pathlib import Path

import pytest

from node.core.host.system_calls import append_atomically, create_memory_file
from node.core.host.tls_key_loading import chain_file
from tests.support.paths import ROOT
from tests.support.portable_python import MISSING_NAMES, hide_missing_names
from tests.unit.project import tidy


@pytest.fixture(autouse=True)
def portable_python(monkeypatch):
    hide_missing_names(monkeypatch)


def test_memory_file_has_its_name_and_is_not_inherited():
    with os.fdopen(create_memory_file("example"), "rb") as file:
        assert str(Path(f"/proc/self/fd/{file.fileno()}").readlink()) == "/memfd:example (deleted)"
        assert not os.get_inheritable(file.fileno())


def test_failure_to_create_a_memory_file_is_an_os_error():
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        create_memory_file("too long" * 100)


def test_private_key_stays_off_the_disk():
    with chain_file(b"key") as path:
        assert Path(path).read_bytes() == b"key"
        assert str(Path(path).readlink()).startswith("/memfd:")


def test_append_follows_what_another_writer_added(tmp_path):
    path = tmp_path / "log"
    with path.open("wb") as first, path.open("wb") as second:
        assert append_atomically(first.fileno(), b"a\0b") == 3
        append_atomically(second.fileno(), b"c")
        append_atomically(first.fileno(), b"d")
    assert path.read_bytes() == b"a\0bcd"


def test_failure_to_append_is_an_os_error():
    with Path(os.devnull).open("rb") as read_only, pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        append_atomically(read_only.fileno(), b"a")


def test_source_uses_no_name_that_a_portable_python_lacks():
    names = "|".join(rf"{module.__name__}\.(?:{pattern})" for module, pattern in MISSING_NAMES.items())
    use = re.compile(rf"(?<![`\w])(?:{names})\b")  # a name in backticks is part of a docstring
    found = []
    for module in tidy.read_modules(ROOT):
        if not module.is_test:
            found += [f"{module.path}: {name}" for name in use.findall(module.text)]
    assert not found, "make the call through ctypes instead, as node/core/host/system_calls.py does"
