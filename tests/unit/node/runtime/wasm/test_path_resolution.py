"""A guest's paths stay below the directory that they start from."""

import errno
import os
from pathlib import Path

import pytest

from node.runtime.wasm.wasi.path_resolution import resolve_beneath


@pytest.fixture
def resolve(tmp_path):
    root = tmp_path / "root"
    (root / "a" / "b").mkdir(parents=True)
    (root / "a" / "file").touch()
    links = {"deep": "a/b", "a/up": "..", "a/out": "../..", "absolute": root / "a", "loop": "loop", "last": "a/file"}
    for name, target in links.items():
        (root / name).symlink_to(target)
    descriptor = os.open(root, os.O_RDONLY)

    def resolve(path, follow=True):
        with resolve_beneath(descriptor, path, follow=follow) as (directory, name):
            return str((Path(f"/proc/self/fd/{directory}").readlink() / name).relative_to(root.resolve()))

    yield resolve
    os.close(descriptor)


@pytest.mark.parametrize(
    ("path", "found"),
    [("a//b/", "a/b"), ("a/..", "."), ("deep/../file", "a/file"), ("a/up/a/new", "a/new"), ("last", "a/file")],
)
def test_links_and_dots_inside_the_root_are_followed(resolve, path, found):
    assert resolve(path) == found


def test_last_link_is_kept_on_request(resolve):
    assert resolve("a/out", follow=False) == "a/out"


@pytest.mark.parametrize(
    ("path", "number"),
    [
        *((path, errno.EPERM) for path in ("..", "/a", "a/../../root", "a/out", "a/out/root", "a/up/..", "absolute/b")),
        *(("loop", errno.ELOOP), ("a/file/", errno.ENOTDIR), ("", errno.ENOENT), ("a\0", errno.EINVAL)),
    ],
)
def test_any_other_path_is_rejected(resolve, path, number):
    with pytest.raises(OSError, match=os.strerror(number)):
        resolve(path)
