"""Packing of the build context, with ignore rules."""

import io
import tarfile
from pathlib import Path

import pytest

from orca.commands.build_context import context_chunks
from orca.commands.dockerignore import IgnoreRules
from orca.errors import InvalidRequestError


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
    ],
)
def test_ignore_rules_hold_as_the_builder_documents_them(rules: str, path: str, is_out: bool) -> None:
    assert IgnoreRules(rules).excludes(path) is is_out


async def tar_of(root: Path, dockerfile: str = "Dockerfile") -> tarfile.TarFile:
    content = b"".join([chunk async for chunk in context_chunks(root, dockerfile)])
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
    with pytest.raises(InvalidRequestError, match="missing ]"):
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
    [("a\n" * 5001, 5001), ("a\n" + "b" * 2**17, 2), ("a\n\n[z-a]", 3)],
    ids=["count", "size", "range"],
)
def test_unusable_ignore_file_is_rejected_with_its_line(text: str, line: int) -> None:
    with pytest.raises(ValueError, match=f"line {line}:"):
        IgnoreRules(text)
