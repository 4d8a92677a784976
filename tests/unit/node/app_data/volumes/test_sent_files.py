"""An update of tracked files on a real directory: it reaches the release, and loses nothing that the app wrote."""

import hashlib
import io
import mmap
import os
import random
import shutil
from pathlib import Path

import pytest

from node.app_data.volumes.sent_files.app_files import AppFileSearch
from node.app_data.volumes.sent_files.changes import AppFile, flatten, paths_to_inspect, plan_changes
from node.app_data.volumes.sent_files.directory import SentDirectory
from orca.model.sources.sent_files import Manifest, SentFile, decode_manifest, encode_manifest

CONTENTS: dict[bytes, bytes] = {}


def release(files, mode=0o644):
    """Return a manifest. A text that starts with `->` is a link."""
    described = {}
    for name, text in files.items():
        content = text.removeprefix("->").encode()
        CONTENTS[digest := hashlib.sha256(content).digest()] = content
        described[name.encode()] = SentFile(digest, mode, text.startswith("->"))
    return Manifest(files=described, is_from_git=True)


def plan(root, sent, wanted, mounted=()):
    directory = SentDirectory(root)
    found = {path: directory.inspect(path) for path in paths_to_inspect(sent, wanted)}
    changes = plan_changes(sent, wanted, found, mounted)
    changes.leave_alone(AppFileSearch(root, sent).affected_by(changes))
    return directory, changes


def update(root, sent, wanted, mounted=()):
    directory, changes = plan(root, sent, wanted, mounted)
    directory.apply(changes, lambda digest: io.BytesIO(CONTENTS[digest]), mounted)
    return changes


def files_in(root):
    found = (path for path in root.rglob("*") if path.is_symlink() or path.is_file())
    return {
        str(path.relative_to(root)): f"->{path.readlink()}" if path.is_symlink() else path.read_text() for path in found
    }


@pytest.mark.parametrize("seed", range(25))
def test_random_releases_and_writes_by_the_app(tmp_path, seed):
    rng = random.Random(seed)
    names = ["a", "a/b", "a/b/c", "d", "e/f", "e/g"]
    root, sent, written = tmp_path / "app", {}, {}
    for step in range(12):
        wanted = {}
        for name in rng.sample(names, 3):
            if not any(f"{name}/".startswith(f"{other}/") or other.startswith(f"{name}/") for other in wanted):
                wanted[name] = rng.choice(["one", "two", "->nowhere"])
        changes = update(root, [release(sent)], release(wanted))

        found = files_in(root)
        assert found.items() >= written.items()
        untouched = wanted.keys() - written.keys() - {path.decode() for path in changes.conflicts}
        assert all(found.get(name) == wanted[name] for name in untouched if wanted[name] != sent.get(name))
        assert found.keys() <= wanted.keys() | written.keys()
        assert written or (found == wanted and not changes.conflicts)
        sent = wanted
        if found and rng.random() < 0.2:
            name = rng.choice(sorted(found))
            (root / name).unlink()
            (root / name).write_text(written.setdefault(name, f"written at {step}"))


@pytest.mark.parametrize("linked", ["lib", "lib/code"])
def test_link_that_the_app_has_made_is_not_followed(tmp_path, linked):
    root, first = tmp_path / "app", release({"lib/code": "one", "lib/old": "one"})
    update(root, [Manifest()], first)
    outside = shutil.copytree(root, tmp_path / "outside")
    shutil.move(root / linked, tmp_path / "moved")
    (root / linked).symlink_to(outside / linked)

    assert update(root, [first], release({"lib/code": "two"})).conflicts == [b"lib/code"]
    assert files_in(outside) == {"lib/code": "one", "lib/old": "one"}


def test_interrupted_update_goes_forward_or_back(tmp_path):
    old, new = {"a": "one", "b": "one", "gone": "x"}, {"a": "two", "b": "two", "added": "x"}
    for name, wanted in (("forward", new), ("back", old)):
        update(tmp_path / name, [Manifest()], release({"a": "two", "b": "one", "added": "x"}))
        assert not update(tmp_path / name, [release(old), release(new)], release(wanted)).conflicts
        assert files_in(tmp_path / name) == wanted


def test_write_during_the_update_and_a_full_disk_change_nothing(tmp_path):
    first, second = release({"a": "one"}), release({"a": "two"})
    update(tmp_path, [Manifest()], first)
    directory, changes = plan(tmp_path, [first], second)
    with pytest.raises(OSError, match="No space"), Path("/dev/full").open("wb", buffering=0) as full:
        directory.apply(changes, lambda _digest: full.write(b"x"), ())
    assert files_in(tmp_path) == {"a": "one"}

    (tmp_path / "saved").write_text("the app's")
    (tmp_path / "saved").replace(tmp_path / "a")
    with pytest.raises(OSError, match="changed during the update"):
        directory.apply(changes, lambda digest: io.BytesIO(CONTENTS[digest]), ())
    assert files_in(tmp_path) == {"a": "the app's"}


def test_mode_that_the_app_has_set_is_no_conflict_and_stays(tmp_path):
    file = tmp_path / "settings"
    update(file, [Manifest()], release({"": "one"}))
    file.chmod(0o660)
    update(file, [release({"": "one"})], release({"": "two"}))
    assert (file.read_text(), file.stat().st_mode & 0o777) == ("two", 0o660)
    update(file, [release({"": "two"})], release({"": "two"}, 0o755))
    assert file.stat().st_mode & 0o777 == 0o770


def test_mounted_paths_outlast_their_tracked_files(tmp_path):
    first = release({"data/.gitkeep": "", "app.conf": "x"})
    update(tmp_path, [Manifest()], first)
    update(tmp_path, [first], Manifest(), mounted={b"data", b"app.conf"})
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["app.conf", "data"]


BINARY = "pages\0"
TEXT = "first line\nsecond line\n"


@pytest.mark.parametrize("wanted", [{"store": "new"}, {}, {"store/inner": "new"}])
@pytest.mark.parametrize("hold", ["write", "append", "map", "read"])
def test_file_that_is_open_for_writing_is_neither_replaced_nor_deleted(tmp_path, hold, wanted):
    first = release({"store": TEXT})
    update(tmp_path, [Manifest()], first)
    held = (tmp_path / "store").open({"append": "ab", "read": "rb"}.get(hold, "r+b"))
    if hold == "map":
        with held:
            held = mmap.mmap(held.fileno(), 0, trackfd=False)
    with held:
        changes = update(tmp_path, [first], release(wanted))
    assert changes.app_files == ([] if hold == "read" else [AppFile(b"store")])
    assert files_in(tmp_path) == (wanted if hold == "read" else {"store": TEXT})


@pytest.mark.parametrize(
    ("name", "content", "beside", "its_content", "is_companion"),
    [
        ("app.db", BINARY, "app.db-wal", "", True),
        ("app.db", BINARY, ".app.db.anything", BINARY, True),
        ("shop.mv.db", BINARY, "shop.trace.db", "a row", True),
        ("store", BINARY, "store_redo/1", "a row", True),
        ("lib/users.json", TEXT, "lib/users.json.journal", "a row", True),
        ("users.json", TEXT, "users.json.lock", "", True),
        ("logo.png", BINARY, "logos.png", BINARY, False),
        ("logo.png", BINARY, "uploads/logo.png.webp", BINARY, False),
        ("server", "\x7fELF\0", "server.log", "a line", False),
        ("run.sh", "#!/bin/sh", "run.sh.log", "a line", False),
        ("app.py", TEXT, "__pycache__/app.cpython-315.pyc", BINARY, False),
        ("app.py", TEXT, "app.pyc", BINARY, False),
        ("app.py", TEXT, "app.db", BINARY, False),
        ("app.py", TEXT, "app.py~", "anything", False),
        ("app.py", TEXT, "#app.py#", "anything", False),
        ("app.py", TEXT, ".app.py.swp", BINARY, False),
        ("app.py", TEXT, "app.py.orig", TEXT + "an edit", False),
    ],
)
def test_file_with_a_companion_stays_and_leftovers_do_not_count(
    tmp_path, name, content, beside, its_content, is_companion
):
    first = release({name: content})
    update(tmp_path, [Manifest()], first)
    (tmp_path / beside).parent.mkdir(exist_ok=True)
    (tmp_path / beside).write_text(its_content)
    assert bool(update(tmp_path, [first], release({name: "new"})).conflicts) == is_companion
    assert files_in(tmp_path) == {name: content if is_companion else "new", beside: its_content}


def test_old_neighbour_of_a_text_counts_only_while_it_is_open(tmp_path):
    first, second = release({"users": TEXT}), release({"users": "new"})
    update(tmp_path, [Manifest()], first)
    with (tmp_path / "users.1").open("w"):
        os.utime(tmp_path / "users.1", (0, 0))
        assert update(tmp_path, [first], second).app_files == [AppFile(b"users", b"users.1")]
    assert not update(tmp_path, [first], second).conflicts


def test_companion_that_was_sent_counts_once_the_server_has_written_it(tmp_path):
    first = release({"app.db": BINARY, "app.db-wal": ""})
    second = release({"app.db": BINARY * 2, "app.db-wal": ""})
    update(tmp_path, [Manifest()], first)
    assert not update(tmp_path, [first], second).conflicts
    (tmp_path / "app.db-wal").write_text("a row")
    assert update(tmp_path, [second], first).conflicts == [b"app.db"]


def test_database_of_the_server_gets_no_journal_from_a_deploy(tmp_path):
    first = release({"app.db": BINARY})
    update(tmp_path, [Manifest()], first)
    (tmp_path / "app.db").write_text(BINARY + "a row")
    changes = update(tmp_path, [first], release({"app.db": BINARY, "app.db-wal": "a test row", "app.py": TEXT}))
    assert changes.app_files == [AppFile(b"app.db-wal", b"app.db")]
    assert files_in(tmp_path).keys() == {"app.db", "app.py"}


def test_later_layer_covers_only_its_own_place():
    layers = [("/shop", release({"a": "1", "www/b": "1", "www2": "1"})), ("/shop/www", release({"c": "2"}))]
    assert flatten("/shop", layers) == release({"a": "1", "www2": "1", "www/c": "2"})
    assert flatten("/shop/www", layers[::-1]) == release({"b": "1"})


@pytest.mark.parametrize("name", ["../x", "/x", "a//b", "a/./b", "a\0"])
def test_manifest_stays_inside_its_directory(name):
    with pytest.raises(ValueError, match="not a path inside"):
        decode_manifest(encode_manifest(release({name: "x"})))
