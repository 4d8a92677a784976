"""An untrusted project cannot read files outside its directory."""

from pathlib import Path

import pytest

from orca.errors import InvalidRequestError
from orca.specs.file_loader import load_path
from orca.specs.local_files import check_inside


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    (tmp_path / "outside").write_text("WORD=hidden\n")
    (tmp_path / "tree").mkdir()
    return tmp_path / "tree"


def test_env_file_that_is_read_is_the_one_that_is_checked(tree: Path) -> None:
    (tree / "deep").mkdir()
    (tree / "deep" / "real.yaml").write_text("services: {web: {image: 'web:${WORD:-1}'}}")
    (tree / "compose.yaml").symlink_to("deep/real.yaml")
    assert load_path(tree, is_foreign=True).specs
    (tree / "deep" / ".env").symlink_to("../../outside")
    with pytest.raises(InvalidRequestError, match="points outside"):
        load_path(tree, is_foreign=True)


def test_link_is_not_hidden_by_a_path_that_is_too_long_to_resolve(tree: Path) -> None:
    short = tree
    for _ in range(17):
        (short / ("d" * 250)).mkdir()
        (short / "s").symlink_to("d" * 250)
        short /= "s"
    (short / "link").symlink_to(tree.parent / "outside")
    assert "hidden" in (short / "link").read_text()
    with pytest.raises(InvalidRequestError, match="points outside"):
        check_inside(short / "link", tree)


def test_loop_of_links_is_rejected(tree: Path) -> None:
    (tree / "loop").symlink_to("loop")
    with pytest.raises(InvalidRequestError):
        check_inside(tree / "loop", tree)
