"""A renamed service or project is told that it starts empty, and where its data is."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume
from node.app_data.volumes.rename_warnings import rename_warnings
from orca.model.spec.service import MountSpec, ServiceMode
from orca.model.volumes.storage import image_volume_name
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded
from tests.unit.node.app_data.volumes.cluster import stateful


def service(kind, name, project="shop"):
    if kind == "anonymous":
        return make_spec(name, project=project, mounts=(MountSpec(target="/data", source=f"{name}-data"),))
    return stateful(kind, name=name, project=project)


def warnings(cluster, *specs, projects=()):
    return list(rename_warnings(cluster.state, specs, projects))


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize(("kind", "source"), [("image", image_volume_name("db", 0, "/data")), ("anonymous", "db-data")])
def test_renamed_service_is_told_which_volume_to_mount(kind, source, is_removed):
    cluster, new = Upgraded.running(service(kind, "db")), service(kind, "database")
    if is_removed:
        cluster.remove("shop/db")
    (warning,) = warnings(cluster, new)
    assert f"`{source}:/data`" in warning
    assert ("orca rm shop/db" in warning) != is_removed
    assert not warnings(cluster, replace(new, mounts=(MountSpec(target="/data", source=source),)))


@pytest.mark.parametrize("name", ["db", "database"])
@pytest.mark.parametrize("kind", ["named", "image", "anonymous"])
def test_renamed_project_is_told_the_name_of_the_docker_volume(kind, name):
    cluster = Upgraded.running(service(kind, "db"))
    (volume,) = cluster.state.volumes
    (warning,) = warnings(cluster, service(kind, name, "store"))
    assert f"orca-{volume.replace('/', '-')}" in warning


def test_renamed_global_service_is_warned_too():
    old, new = (replace(service("image", name), mode=ServiceMode.GLOBAL) for name in ("db", "database"))
    cluster, volume = Upgraded.running(old), f"shop/{image_volume_name('db', 0, '/data')}"
    cluster.apply(ConfirmVolume(at_ms=cluster.at_ms, volume=volume, path="", node="n-a", fingerprint="engine"))
    assert volume in warnings(cluster, new)[0]


def test_limited_token_learns_only_of_its_own_projects():
    cluster, new = Upgraded.running(service("named", "db")), service("named", "db", "store")
    assert not warnings(cluster, new, projects=("store",))
    assert "in project shop" in warnings(cluster, new, projects=("store", "shop"))[0]


def test_no_warning_for_an_update_a_sibling_or_a_kept_volume():
    cluster = Upgraded.running(service("image", "db"), service("named", "files"))
    assert not warnings(cluster, service("image", "db"), service("image", "second"))
    assert not warnings(cluster, service("named", "renamed"))


@pytest.mark.parametrize("projects", [(), ("shop", "staging")])
def test_staging_is_not_told_to_touch_production(projects):
    cluster, staging = Upgraded.running(service("named", "db")), service("named", "db", "staging")
    (warning,) = warnings(cluster, staging, projects=projects)
    assert not [step for step in ("orca rm", "external", "deploy") if step in warning]
    cluster.remove("shop/db")
    assert "keep the data: deploy" in warnings(cluster, staging, projects=projects)[0]
