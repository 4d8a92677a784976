"""What counts as tracked in a checkout, in a commit and outside a repository."""

import subprocess
from pathlib import Path

import pytest

from orca.errors import InvalidRequestError
from orca.git.tracked_files import TrackedFiles


def git(directory: Path, *words: str) -> None:
    identity = ["-c", "user.name=dev", "-c", "user.email=dev@example.com", "-c", "protocol.file.allow=always"]
    subprocess.run(["git", "-C", str(directory), *identity, *words], check=True, capture_output=True)


def repository(directory: Path, *names: str) -> Path:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(name)
    git(directory, "init")
    git(directory, "add", "--all")
    git(directory, "commit", "--message", "first")
    return directory


def test_a_checkout_tracks_its_index_and_its_submodules_but_no_other_repository_below_it(tmp_path: Path) -> None:
    shop = repository(tmp_path / "shop", ".env", "src/a b.py")
    git(shop, "submodule", "add", str(repository(tmp_path / "theme", "style.css")), "src/theme")
    repository(shop / "src/clone", "README")
    (shop / "src/dev.db").touch()
    (tmp_path / "link").symlink_to(shop)

    tracked = TrackedFiles()
    assert tracked.files_below(shop / "src") == {("a b.py",), ("theme", "style.css")}
    assert tracked.files_below(shop / ".env") == {()}
    assert tracked.is_tracked(tmp_path / "link/.env", is_env_file=True)
    assert tracked.is_tracked(shop / "src")
    assert not tracked.is_tracked(shop / "src/dev.db")


def test_outside_a_repository_only_env_files_are_untracked_and_in_a_commit_none_is(tmp_path: Path) -> None:
    for name in (".env", "settings", "dev.db"):
        (tmp_path / name).touch()

    outside, commit = TrackedFiles(), TrackedFiles(commit=tmp_path)
    assert outside.is_tracked(tmp_path / "dev.db")
    assert not outside.is_tracked(tmp_path / ".env")
    assert not outside.is_tracked(tmp_path / "settings", is_env_file=True)
    assert commit.is_tracked(tmp_path / ".env", is_env_file=True)
    assert not commit.is_tracked(tmp_path / "missing")


def test_checkout_and_commit_agree_on_which_missing_files_are_ignored(tmp_path: Path) -> None:
    shop = repository(tmp_path / "shop", "app.py")
    commit = tmp_path / "tree"
    commit.mkdir()
    for top, tracked in ((shop, TrackedFiles()), (commit, TrackedFiles(commit))):
        (top / ".gitignore").write_text("uploads/\n*.db\n!kept.db\n")
        paths = [top / name for name in ("uploads/a.jpg", ":odd.db", "kept.db", "gone.py")]
        assert tracked.ignored(top, paths) == paths[:2]
        assert tracked.ignored(top, paths[2:]) == []


def test_a_git_that_refuses_or_is_missing_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shop = repository(tmp_path / "shop", "app.py")
    (shop / ".git/index").write_text("damaged")
    with pytest.raises(InvalidRequestError, match=r"cannot tell which files git tracks in .*shop: .*index"):
        TrackedFiles().is_tracked(shop / "app.py")

    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(InvalidRequestError, match="git is not installed"):
        TrackedFiles().is_tracked(shop / "app.py")
