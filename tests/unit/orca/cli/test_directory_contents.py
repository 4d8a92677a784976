"""What a deploy from a workstation sends to the directories of its project."""

import io
import posixpath
import random
import tarfile
import tracemalloc
import zipfile

import pytest
import trio

from orca.cli.services.deploy_input import load_for_cluster
from orca.cli.services.service_files import FileOptions
from orca.commands import local_files
from orca.commands.project_directories import Upload
from orca.model.deploys.harm import HarmKind
from orca.model.sources.directories import DirectoriesReply, ProjectDirectory
from orca.model.sources.sent_files import Manifest, decode_manifest
from orca.model.sources.variables import ProjectVariables, VariablesReply
from tests.process.daemon.repository import Repository
from tests.support.docker_compose import write_files

APP = "services: {web: {image: a, env_file: web.env, volumes: ['.:/app']}}"


class NewProject:
    """A cluster that has nothing of the project."""

    def __init__(self):
        self.about_sources = self

    async def variables(self, _project):
        return VariablesReply(variables=ProjectVariables(is_complete=True), can_store_files=True)

    async def directories(self, _project, request):
        paths = (posixpath.normpath(f"/projects/shop/{directory.relative}") for directory in request.directories)
        places = tuple(ProjectDirectory(path=path, is_new=True) for path in paths)
        return DirectoriesReply(directories=places)


def load(*paths, cluster=None, **options):
    file_options = FileOptions(project="shop", **options)
    return trio.run(load_for_cluster, cluster or NewProject(), list(map(str, paths)), file_options, Upload()).given


async def content_of(blob):
    return b"".join([chunk async for chunk in blob.chunks()])


def sent(given):
    """Return the files that the one directory starts with, and those that later deploys update."""
    (seed,) = given.seeds.values()
    with tarfile.open(fileobj=io.BytesIO(trio.run(content_of, given.archives[seed.archive]))) as tar:
        first = {member.name.removeprefix("files/") for member in tar if not member.isdir()}
    (manifest,) = seed.checkout.manifests.values()
    return first, {path.decode() for path in decode_manifest(manifest).files}


def test_untracked_files_need_consent_and_git_itself_is_never_sent(tmp_path):
    shop = Repository(tmp_path / "shop")
    shop.commit({"compose.yaml": APP, "web.env": "", ".gitignore": "var\n"})
    assert not load(shop.path).harms

    shop.write({"var/dev.db": "rows", "notes": "x"})
    given = load(shop.path)
    (harm,) = given.harms
    assert harm.kind is HarmKind.UNTRACKED_FILES
    assert "(2 files, 5 B): notes, var/; to start without the untracked files, move them away" in harm.text
    tracked = {"compose.yaml", "web.env", ".gitignore"}
    assert sent(given) == (tracked | {"var/dev.db", "notes"}, tracked)


def test_outside_a_repository_only_env_files_are_untracked(tmp_path):
    write_files(tmp_path, {"compose.yaml": APP, "web.env": "A=1", ".env": "B=2", "dev.db": "rows"})
    given = load(tmp_path)
    assert ": .env, web.env;" in given.harms[0].text
    assert sent(given)[1] == {"compose.yaml", "dev.db"}


def test_read_only_directory_that_is_too_large_to_ship_still_arrives(tmp_path):
    write_files(tmp_path, {"compose.yaml": "services: {web: {image: a, volumes: ['./www:/www:ro']}}", "www/a": "x"})
    (tmp_path / "www/film").write_bytes(bytes(17 * 2**20))
    assert sent(load(tmp_path)) == ({"a", "film"}, {"a", "film"})


@pytest.mark.parametrize("is_commit", [False, True])
@pytest.mark.parametrize(
    "volume",
    ["'${PWD}/data:/data'", "$PWD/data:/data", "'${PWD:-.}/data:/data'", "{type: bind, source: $PWD/data, target: /d}"],
)
def test_pwd_is_the_projects_directory_also_in_an_included_file(tmp_path, volume, is_commit):
    service = f"services: {{web: {{image: a, volumes: [{volume}]}}}}"
    write_files(tmp_path, {"compose.yaml": "include: [more/compose.yaml]", "more/compose.yaml": service})
    (spec,) = load(tmp_path, is_foreign=is_commit, environment={"PWD": "/home/ann/shop"}).specs
    assert spec.mounts[0].source == "/projects/shop/data"


def test_pwd_is_the_working_directory_for_a_named_file_and_stays_absolute_elsewhere(tmp_path, monkeypatch):
    service = "services: {web: {image: a, environment: {HERE: $PWD}, volumes: ['${PWD}/app.conf:/app.conf:ro']}}"
    write_files(tmp_path, {"deploy/compose.yaml": service, "app.conf": "port 1"})
    monkeypatch.chdir(tmp_path)
    (spec,) = load(compose_files=("deploy/compose.yaml",), environment={"PWD": str(tmp_path)}).specs
    assert (spec.mounts[0].source, spec.env["HERE"]) == ("../app.conf", str(tmp_path))
    assert spec.mounts[0].content is not None


def test_large_directory_is_not_held_in_memory(tmp_path):
    write_files(tmp_path, {"compose.yaml": APP, "web.env": ""})
    (tmp_path / "video").write_bytes(random.Random(0).randbytes(2**20) * 24)

    tracemalloc.start()
    try:
        given = load(tmp_path)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert [len(blob) > 24 * 2**20 for blob in given.archives.values()] == [True, True]
    assert peak_bytes < 12 * 2**20


def test_only_files_that_shrink_are_compressed(tmp_path):
    contents = {"page.html": b"<p>text</p>" * 200_000, "video": random.Random(0).randbytes(3 * 2**20)}
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
    files = [file for file in local_files.walk(tmp_path) if not file.is_directory]
    manifest = Manifest(files=local_files.describe(files, is_from_git=True), released=(), is_from_git=True)

    blob = io.BytesIO()
    local_files.pack_manifest(tmp_path, manifest, blob)

    with zipfile.ZipFile(blob) as archive:
        packed = {archive.read(member): member.compress_type for member in archive.infolist()}
    assert packed[contents["page.html"]] == zipfile.ZIP_DEFLATED
    assert packed[contents["video"]] == zipfile.ZIP_STORED
