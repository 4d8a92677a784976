"""Packing of the build context, with ignore rules."""

import io
import os
import tarfile
from pathlib import Path

import pytest

from node.runtime.volume_directory import VolumeDirectory
from orca.commands.build_context import context_entries
from orca.commands.build_upload import archive_chunks
from orca.commands.dockerignore import IgnoreRules
from orca.errors import InvalidRequestError
from orca.model.images.build import BuildSpec
from orca.model.images.build_request import ImageBuild
from tests.support.docker_compose import write_files


@pytest.mark.parametrize(
    ("rules", "path", "is_out"),
    [
        ("*.log", "a.log", True),
        ("*.log", "deep/a.log", False),
        ("**/*.log", "deep/er/a.log", True),
        ("**/*.log", "a.log", True),
        ("node_modules", "node_modules/x/y.js", True),
        ("node_modules/", "node_modules/x", True),
        ("/build", "build/out", True),
        ("*\n!keep", "keep", False),
        ("*\n!keep", "drop", True),
        ("!keep\n*", "keep", True),
        ("a?c", "abc", True),
        ("a?c", "a/c", False),
        ("[a-c]x", "bx", True),
        ("[^a-c]x", "bx", False),
        ("# note\n\n", "# note", False),
        ("docs/**", "docs/a/b", True),
        ("a.c", "abc", False),
        ("\\*", "x", False),
        ("**.log", "deep/a.log", True),
        ("a/../b", "b", True),
        (" # note", "# note", True),
        ("**/*.key\n!src", "src/a.key", True),
        ("*\n**/*.key\n!src", "src/a.key", False),
        ("*.log", "caf\udce9.log", True),
    ],
)
def test_ignore_rules_hold_as_the_builder_documents_them(rules: str, path: str, is_out: bool) -> None:
    assert IgnoreRules(rules).excludes(path) is is_out


async def tar_of(root: Path, dockerfile: str = "Dockerfile") -> tarfile.TarFile:
    build = BuildSpec(service="shop/web", image="shop-web", context=str(root))
    entries = context_entries(build, ImageBuild(tag=build.image, dockerfile=dockerfile))
    content = b"".join([chunk async for chunk in archive_chunks(entries)])
    return tarfile.open(fileobj=io.BytesIO(content))


async def test_context_arrives_unchanged(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "run.sh").write_bytes(b"#!" + b"x" * 700_000)
    (tmp_path / "src" / "run.sh").chmod(0o755)
    (tmp_path / "empty").touch()
    (tmp_path / "link").symlink_to("src/run.sh")
    tar = await tar_of(tmp_path)
    assert tar.getnames() == ["Dockerfile", "empty", "link", "src", "src/run.sh"]
    assert tar.getmember("src/run.sh").mode == 0o755
    assert tar.getmember("link").linkname == "src/run.sh"
    member = tar.extractfile("src/run.sh")
    assert member is not None
    assert member.read() == (tmp_path / "src" / "run.sh").read_bytes()
    assert tar.getmember("src/run.sh").uid == 0


async def test_ignored_files_are_excluded_but_the_dockerfile_is_always_sent(tmp_path: Path) -> None:
    (tmp_path / ".dockerignore").write_text("*\n!app\napp/secret\n")
    (tmp_path / "Dockerfile").touch()
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main").touch()
    (tmp_path / "app" / "secret").touch()
    (tmp_path / "other").touch()
    assert (await tar_of(tmp_path)).getnames() == [".dockerignore", "Dockerfile", "app", "app/main"]


async def test_dockerfile_below_an_ignored_directory_is_found(tmp_path: Path) -> None:
    (tmp_path / ".dockerignore").write_text("deploy\n")
    (tmp_path / "deploy").mkdir()
    (tmp_path / "deploy" / "Dockerfile").touch()
    (tmp_path / "deploy" / "notes").touch()
    assert (await tar_of(tmp_path, "deploy/Dockerfile")).getnames() == [".dockerignore", "deploy", "deploy/Dockerfile"]


async def test_context_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequestError, match="Dockerfile does not exist"):
        await tar_of(tmp_path)
    (tmp_path / "Dockerfile").touch()
    (tmp_path / ".dockerignore").write_text("[ab\n")
    with pytest.raises(InvalidRequestError, match="line 1: invalid pattern"):
        await tar_of(tmp_path)
    with pytest.raises(InvalidRequestError, match="not a directory"):
        await tar_of(tmp_path / "nowhere")


@pytest.mark.parametrize(
    ("pattern", "path"),
    [("*a" * 40 + "b", "a" * 200), ("**/a/" * 40 + "b", "a/" * 200 + "a"), ("**/" * 99 + "b", "a/" * 99)],
)
def test_ignore_pattern_with_many_wildcards_does_not_backtrack(pattern: str, path: str) -> None:
    assert not IgnoreRules(pattern).excludes(path)


@pytest.mark.parametrize(
    ("text", "line"),
    [("a\n" * 5001, 5001), ("a\n" + "b" * 2**17, 2), ("a\n\n[z-a]", 3), ("a\n!", 2), ("a\\", 1)],
    ids=["count", "size", "range", "empty exception", "backslash"],
)
def test_unusable_ignore_file_is_rejected_with_its_line(text: str, line: int) -> None:
    with pytest.raises(ValueError, match=f"line {line}:"):
        IgnoreRules(text)


@pytest.mark.parametrize("content", [b"\xef\xbb\xbf.env\r\n", b"# a\r.env\r"])
async def test_ignore_file_may_have_a_byte_order_mark_and_any_line_ends(tmp_path: Path, content: bytes) -> None:
    write_files(tmp_path, {"Dockerfile": "", ".env": ""})
    (tmp_path / ".dockerignore").write_bytes(content)
    assert (await tar_of(tmp_path)).getnames() == [".dockerignore", "Dockerfile"]


async def test_ignore_file_in_another_encoding_is_rejected_unless_only_comments_differ(tmp_path: Path) -> None:
    write_files(tmp_path, {"Dockerfile": "", ".env": ""})
    rules = tmp_path / ".dockerignore"
    rules.write_bytes("# clé\n.env\n".encode("latin-1"))
    assert (await tar_of(tmp_path)).getnames() == [".dockerignore", "Dockerfile"]
    for content in (".env\n".encode("utf-16"), "clé\n".encode("latin-1")):
        rules.write_bytes(content)
        with pytest.raises(InvalidRequestError, match="line 1: save the file as UTF-8"):
            await tar_of(tmp_path)


@pytest.mark.parametrize("rules", ["data\napp.db\nvar/db\n", "data\napp.db\nvar/db\n!**/.*\n"])
async def test_copies_of_volumes_are_never_sent(tmp_path: Path, rules: str) -> None:
    write_files(tmp_path, {"Dockerfile": "", ".dockerignore": rules})
    write_files(tmp_path, dict.fromkeys(("data/rows", "app.db", "var/db/rows", ".orca-copies/move/0/rows"), "rows"))
    for volume in ("data", "app.db", "var/db"):
        directory = VolumeDirectory(tmp_path / volume)
        assert directory.set_aside("history")
        (directory.stage("move", "0") / "rows").write_text("rows")
    assert (await tar_of(tmp_path)).getnames() == [".dockerignore", "Dockerfile", "var"]


@pytest.mark.parametrize("exception", ["!/log/.keep", "!**/.keep"])
async def test_only_an_excluded_directory_may_be_unreadable(tmp_path: Path, monkeypatch, exception: str) -> None:
    def scandir(path):  # root may read everything
        if path.name == "pgdata":
            raise PermissionError(13, "Permission denied", str(path))
        return real_scandir(path)

    write_files(tmp_path, {"Dockerfile": "", "log/.keep": "", "log/today": "", "pgdata/PG_VERSION": ""})
    real_scandir = os.scandir
    monkeypatch.setattr(os, "scandir", scandir)
    with pytest.raises(InvalidRequestError, match="pgdata: Permission denied"):
        await tar_of(tmp_path)

    (tmp_path / ".dockerignore").write_text(f"/pgdata\n/log/*\n{exception}\n")
    assert (await tar_of(tmp_path)).getnames() == [".dockerignore", "Dockerfile", "log", "log/.keep"]
