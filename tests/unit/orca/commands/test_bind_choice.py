"""Which relative binds stay on a host, given where the checkout is and what the project has."""

import pytest
import trio

from orca.cli.services.deploy_input import load_for_cluster
from orca.cli.services.service_files import FileOptions
from orca.commands.project_directories import Upload
from orca.model.sources.bundle_labels import bundle_labels
from orca.model.sources.directories import DirectoriesReply, ProjectDirectory
from orca.model.sources.sent_files import files_labels
from orca.model.sources.variables import ProjectVariables, VariablesReply
from tests.process.daemon.repository import Repository


class Cluster:
    """If it `has_checkout`, it is on this host. `deployed` are fields of every directory."""

    def __init__(self, *, has_checkout=False, allows_host_files=True, **deployed):
        self.about_sources = self
        self._has_checkout = has_checkout
        self._allows_host_files = allows_host_files
        self._deployed = deployed

    async def variables(self, _project):
        return VariablesReply(variables=ProjectVariables(is_complete=True), can_store_files=True)

    async def directories(self, _project, request):
        places = []
        for asked in request.directories:
            if self._has_checkout and asked.local:
                inodes = ((await trio.Path(asked.local).stat()).st_ino,)
                fields = {"path": asked.local, "is_local": True, "inodes": inodes}
            else:
                fields = {"path": f"/projects/{asked.relative}", "is_new": "is_mounted" not in self._deployed}
            places.append(ProjectDirectory(**fields | self._deployed))
        return DirectoriesReply(directories=tuple(places), allows_host_files=self._allows_host_files)


@pytest.fixture
def checkout(tmp_path):
    made = Repository(tmp_path / "shop")
    tracked = {"app.conf": "a", "html/index": "a", "later/.gitkeep": "", "certs/README": "a", ".gitignore": "*.own"}
    made.commit(tracked | {"certs/key.own": "b", "app.own": "b"})
    return made.path


def deployed(checkout, volume, cluster, more=""):
    """Return the spec of a service that mounts `volume` first."""
    (checkout / "compose.yaml").write_text(f"services:\n  web: {{image: a, volumes: [{volume}]{more}}}\n")
    options = FileOptions(project="shop")
    return trio.run(load_for_cluster, cluster, [str(checkout)], options, Upload()).given.specs[0]


def handling(checkout, spec):
    mount = spec.mounts[0]
    if mount.content is not None:
        return "shipped"
    return "live" if mount.source.startswith(str(checkout)) else "in the project"


@pytest.mark.parametrize(
    ("volume", "from_laptop", "from_server"),
    [
        ("./html:/x:ro", "shipped", "shipped"),
        ("./app.conf:/x:ro", "shipped", "shipped"),
        ("./certs:/x:ro", "shipped", "live"),
        ("./later:/x:ro", "shipped", "live"),
        ("./app.own:/x:ro", "shipped", "live"),
        ("./app.conf:/etc/app.conf", "in the project", "in the project"),
        ("./app.own:/etc/app.conf", "in the project", "live"),
        ("./app.own:/app/key:ro, .:/app", "shipped", "live"),
    ],
)
def test_only_what_git_does_not_track_on_a_server_is_live(checkout, volume, from_laptop, from_server):
    for has_checkout, expected in ((False, from_laptop), (True, from_server)):
        spec = deployed(checkout, volume, Cluster(has_checkout=has_checkout))
        assert handling(checkout, spec) == expected
        assert spec.mounts[0].read_only == (":ro" in volume)


@pytest.mark.parametrize(
    ("cluster", "expected"), [(Cluster(), "in the project"), (Cluster(is_shipped=True), "shipped")]
)
def test_untracked_file_in_the_directory_of_another_service_is_shared_with_it(checkout, cluster, expected):
    writer = "}\n  writer: {image: a, volumes: ['.:/app']"
    assert handling(checkout, deployed(checkout, "./app.own:/x:ro", cluster, writer)) == expected


def test_edit_of_a_live_file_makes_another_spec(checkout):
    before = deployed(checkout, "./app.own:/x:ro", Cluster(has_checkout=True))
    (checkout / "app.own").write_text("edited")
    assert deployed(checkout, "./app.own:/x:ro", Cluster(has_checkout=True)) != before


@pytest.mark.parametrize(
    ("cluster", "more"),
    [(Cluster(has_checkout=True, inodes=(1,)), ""), (Cluster(has_checkout=True), ", deploy: {mode: global}")],
    ids=["another checkout at the same path", "a service for every node"],
)
def test_untracked_files_are_shipped_if_the_replicas_cannot_have_them_live(checkout, cluster, more):
    assert handling(checkout, deployed(checkout, "./certs:/x:ro", cluster, more)) == "shipped"


def test_untracked_files_are_shipped_if_another_node_has_its_own_at_that_path(checkout):
    cluster = Cluster(has_checkout=True, inodes=((checkout / "certs").stat().st_ino, 1))
    assert handling(checkout, deployed(checkout, "./certs:/x:ro", cluster)) == "shipped"


@pytest.mark.parametrize("is_data", [False, True])
def test_untracked_file_is_sent_until_it_is_data(checkout, is_data):
    spec = deployed(checkout, "./app.own:/x", Cluster(is_mounted=True, has_bundle=True, is_data=is_data))
    assert bool(files_labels(spec)) == bool(bundle_labels(spec)) == (not is_data)


def test_file_that_is_data_from_an_earlier_release_gets_no_new_label(checkout):
    assert not bundle_labels(deployed(checkout, "./app.conf:/x", Cluster(is_mounted=True, is_data=True)))


def test_token_that_may_not_mount_host_paths_ships_a_writable_file(checkout):
    spec = deployed(checkout, "./app.conf:/x", Cluster(allows_host_files=False))
    assert (handling(checkout, spec), spec.mounts[0].read_only) == ("shipped", True)
