"""Which host path a relative bind gets, given what the project has mounted and what the nodes have."""

import pytest

from consensus.state.commands import RemoveService, ReserveVolumes
from node.app_data.volumes.bind_planner import plan_storage
from node.app_data.volumes.project_directories import DirectoryFinder
from node.runtime.bind_source_inspection import PathInfo, PathKind
from orca.errors import ConflictError
from orca.model.sources.directories import DirectoriesRequest, DirectoryMount, RelativeDirectory
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import Cluster, bind

FULL = PathInfo(kind=PathKind.DIRECTORY, has_data=True)
OWN = "/orca-projects/default/data"
LOCAL = "/home/bob/shop/data"
EARLIER = "/home/ann/shop/data"
CHECKOUT = "/home/bob/shop/compose.yaml"


def mounting(*paths, target="/data", **fields):
    """Return a cluster with a service for each path, the first of which is `web`."""
    cluster = Cluster.running()
    names = ("web", "other")
    specs = [make_spec(name, mounts=(bind(path, target),), **fields) for name, path in zip(names, paths, strict=False)]
    if specs:
        plan = plan_storage(cluster.state, cluster.fleet(), specs, {"n-a": dict.fromkeys(paths, FULL)}, "n-a")
        cluster.apply(ReserveVolumes(at_ms=cluster.at_ms, reservations=plan.reservations))
        cluster.put(*plan.specs)
        cluster.settle()
    return cluster


def find(cluster, *on_node, relative="data", below="", service="web", local=LOCAL, responding="abc"):
    mount = DirectoryMount(service=f"default/{service}", target="/data", below=below)
    directory = RelativeDirectory(relative=relative, mounts=(mount,), local=local)
    request = DirectoriesRequest(directories=(directory,), service_files=(CHECKOUT,) if local else ())
    finder = DirectoryFinder(cluster.state, "default", "/orca-projects", request)
    seen = {path: FULL if path in on_node else PathInfo() for path in finder.paths_to_survey()}
    (found,) = finder.find({f"n-{name}": seen for name in responding})
    return found.path, found.is_new


@pytest.mark.parametrize(
    ("on_node", "expected"),
    [((), (OWN, True)), ((OWN,), (OWN, False)), ((CHECKOUT,), (LOCAL, False)), ((LOCAL,), (LOCAL, False))],
    ids=["laptop", "left by a removed project", "checkout on the server", "files copied to the server"],
)
def test_first_deploy(on_node, expected):
    assert find(mounting(), *on_node) == expected


@pytest.mark.parametrize("path", [OWN, EARLIER])
@pytest.mark.parametrize("local", [LOCAL, ""])
def test_every_source_finds_the_directory_that_the_project_has(path, local):
    cluster = mounting(path)
    assert find(cluster, path, CHECKOUT, LOCAL, local=local) == (path, False)
    assert find(cluster, path, local=local, service="renamed") == (path, False)
    cluster.order(RemoveService, service="default/web")
    assert find(cluster, path, local=local) == (path, False)


def test_lost_directory_is_never_started_again_with_the_clients_files():
    assert find(mounting(OWN)) == (OWN, False)


def test_moved_checkout_is_followed_only_if_the_old_place_is_known_to_be_gone():
    assert find(mounting(EARLIER), CHECKOUT, LOCAL) == (LOCAL, False)
    assert find(mounting(EARLIER), CHECKOUT, LOCAL, responding="bc") == (EARLIER, False)


def test_second_project_from_the_same_laptop_does_not_get_the_first_ones_data():
    assert find(mounting(LOCAL, project="production"), LOCAL) == (OWN, True)


def test_directory_around_a_mounted_one_contains_it():
    assert find(mounting(f"{EARLIER}/db"), EARLIER, below="db") == (EARLIER, False)


def test_other_directory_with_the_same_name_is_not_taken():
    assert find(mounting("/srv/db/data", target="/var/lib/db"), "/srv/db/data", service="new") == (OWN, True)
    assert find(mounting("/orca-projects/default/db/data"), service="new") == (OWN, True)


def test_path_above_the_checkout_stays_inside_the_projects_place():
    assert find(mounting(), relative="../../other/data") == ("/orca-projects/default/_parent/_parent/other/data", True)


def test_directory_in_several_places_is_not_guessed():
    with pytest.raises(ConflictError, match="several places"):
        find(mounting(EARLIER, "/srv/shop/data"), service="renamed")
