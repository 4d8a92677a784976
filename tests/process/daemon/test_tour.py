"""The tour in getting-started.md: every command is run at the prompt of `orca shell`, on a captured screen."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.daemon import Node
from tests.support.images import docker, ensure_image
from tests.support.screen import screen
from tests.support.tour import DOCKERFILE, IMAGE, PROMPT, SHOWN, commands, lay_out, take
from tests.support.waiting import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def _image() -> Iterator[None]:
    ensure_image()
    docker("build", "-q", "-t", IMAGE, "-", stdin=DOCKERFILE.encode())
    yield
    subprocess.run(["docker", "rmi", "-f", IMAGE], capture_output=True, check=False)


def test_every_tour_command_is_covered_by_a_step() -> None:
    assert commands() == list(SHOWN)


@pytest.mark.docker
@pytest.mark.usefixtures("_image")
def test_tour_works_at_the_shell_prompt(node: Node, tmp_path: Path) -> None:
    lay_out(tmp_path)
    environ = {**node.environ(), "XDG_STATE_HOME": str(tmp_path / "state")}
    with screen("shell", environ=environ, rows=50, columns=160, cwd=tmp_path) as shown:
        shown.wait_for(PROMPT)
        for command in commands():
            take(shown, command)
    until(lambda: not node.copies("default/web"), "the service is gone")
