"""Links and command strings, compared with `docker compose config`."""

import json
import random

import pytest

from orca.specs.text_loader import load_text
from tests.support.docker_compose import compose_config, write_files
from tests.unit.orca.specs.compose.test_loading import assert_same_as_compose


@pytest.mark.compose
def test_link_restarts_the_service_with_its_target(tmp_path):
    files = {"compose.yaml": "services: {db: {image: x}, app: {image: x, links: [db]}}"}
    (dependency,) = assert_same_as_compose(write_files(tmp_path / "shop", files))["shop/app"].depends_on
    assert dependency.restarts


@pytest.mark.compose
def test_generated_command_strings_are_split_as_in_compose(tmp_path):
    rng = random.Random(0)
    plain = (*"ab2é#=  \t\n;&|<>", "$$A", "\\ ", "\\n", "\\t", "\\\\b", '\\"', "\\a", "\\\n")
    quoted = ("''", '""', "'a \\n\"'", '"a \\$$ \\n \\" \' ;"', "`a b`", "$$(a b)")
    commands = {f"s{n}": "".join(rng.choices(plain + quoted * 2, k=rng.randint(1, 8))) for n in range(200)}
    text = json.dumps({"services": {name: {"image": "x", "command": one} for name, one in commands.items()}})
    theirs = compose_config(write_files(tmp_path, {"compose.yaml": text}))["services"]
    ours = {spec.name: list(spec.source.command) for spec in load_text(text, filename="compose.yaml").specs}
    assert ours == {name: [word.replace("$$", "$") for word in one["command"]] for name, one in theirs.items()}
