"""An untracked env file enters an image only if the build names it."""

import subprocess

import pytest

from orca.commands.build_context import context_paths
from orca.errors import InvalidRequestError
from tests.unit.orca.cli.test_directory_contents import load

COMPOSE = "services: {web: {build: ., env_file: [settings.env]}}"
ENV_FILES = {".env", "settings.env"}


@pytest.fixture
def project(tmp_path):
    files = {"compose.yaml": COMPOSE, "Dockerfile": "FROM a\nCOPY . /www\n", ".env.example": "A=\n"}
    write(tmp_path, files)
    subprocess.run("git init -q && git add .", shell=True, cwd=tmp_path, check=True)
    write(tmp_path, dict.fromkeys(ENV_FILES, "A=secret\n"))
    return tmp_path


def write(directory, files):
    for name, text in files.items():
        (directory / name).write_text(text)


def sent(project):
    """Return the env files that the build gets, and whether there is a warning about the others."""
    given = load(project)
    names = {path.rpartition("/")[2] for path in context_paths(*given.builds)}
    assert ".env.example" in names
    return names & ENV_FILES, any("built without" in warning for warning in given.warnings)


@pytest.mark.parametrize(
    ("files", "names", "has_warning"),
    [
        ({}, set(), True),
        ({"Dockerfile": "FROM a\n# COPY .env .\nCOPY --chown=1:1 \\\n  ./ /www\n"}, set(), True),
        ({"Dockerfile": "FROM a\nCOPY src /www\n", "requirements.txt": "python-dotenv"}, set(), False),
        ({"Dockerfile": 'FROM a\nCOPY [".env", "/www/"]\n'}, {".env"}, False),
        ({"Dockerfile": "FROM a\nCOPY . .\nRUN . ./.env && make\n"}, {".env"}, True),
        ({"Dockerfile": "FROM a\nCOPY *.env /www/\n"}, ENV_FILES, False),
        ({".dockerignore": "\ufeff!.env\r\nsettings.env\r\n", "package.json": '{"vite": "8"}'}, {".env"}, False),
        ({".dockerignore": "*.env\n", "package.json": '{"vite": "8"}'}, set(), False),
    ],
)
def test_untracked_env_file_is_sent_only_if_the_build_names_it(project, files, names, has_warning):
    write(project, files)
    assert sent(project) == (names, has_warning)


def test_tracked_env_file_is_sent_as_in_a_push(project):
    subprocess.run(["git", "add", "."], cwd=project, check=True)
    assert sent(project) == (ENV_FILES, False)


@pytest.mark.parametrize("files", [{"package.json": '{"vite": "8"}'}, {"requirements.txt": "python-dotenv"}])
def test_code_that_loads_env_files_never_goes_without_one_unless_the_user_says_so(project, files):
    write(project, files)
    with pytest.raises(InvalidRequestError, match="may load it") as refusal:
        load(project)
    assert "`!.env`" in refusal.value.hint
