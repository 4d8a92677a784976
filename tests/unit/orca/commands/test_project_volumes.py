"""Which volumes `orca down --volumes` deletes, and what it reports."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from orca.commands.project_volumes import delete_volumes
from orca.errors import ConflictError
from orca.model.volumes.views import LeftoverView, StandbyView, VolumeView


def volume(name, project="shop", **fields):
    defaults = {"path": "", "is_shared": False, "mounts": (), "locations": (), "is_orphan": True}
    return VolumeView(project=project, name=name, **defaults | fields)


def standby(*volumes):
    return StandbyView(volumes=volumes, source="n1", target="n2", interval_s=300)


class Cluster:
    """Deletes at once, except on the nodes that are `off`."""

    def __init__(self, *volumes, off=()):
        self.about_volumes, self.volumes, self.off, self.calls = self, {view.id: view for view in volumes}, off, []

    async def allocations(self):
        return SimpleNamespace(allocations=())

    async def list(self, *, volume="", has_sizes=False):
        found = [view for view in self.volumes.values() if volume in {"", view.id}]
        return SimpleNamespace(volumes=found, unreachable=self.off)

    async def change(self, project, name, action, request):
        self.calls.append(f"{action} {name}")
        self.volumes[f"{project}/{name}"] = replace(self.volumes[f"{project}/{name}"], standby=None)

    async def remove(self, project, name, *, is_set_aside=False):
        view = self.volumes[f"{project}/{name}"]
        if not view.is_orphan or view.standby:
            raise ConflictError("it is in use")
        self.calls.append(f"{'remove set-aside' if is_set_aside else 'remove'} {name}")
        left = [leftover for leftover in view.leftovers if not is_set_aside]
        left += [LeftoverView(node_name=node, action="delete", since_ms=0) for node in self.off]
        del self.volumes[view.id]
        if left:
            self.volumes[view.id] = replace(view, leftovers=tuple(left))
        return SimpleNamespace(volume=self.volumes.get(view.id))


async def delete(cluster, report=None):
    deleted, failures = await delete_volumes(cluster, "shop", report, None)
    return deleted, {failure.volume: failure.reason for failure in failures}


async def test_host_paths_exact_names_and_other_projects_are_not_touched():
    others = volume("srv", path="/srv"), volume("media", docker_name="media"), volume("data", project="shop-2")
    cluster = Cluster(volume("data"), *others)
    assert await delete(cluster) == (("shop/data",), {})
    assert cluster.calls == ["remove data"]


async def test_standby_and_set_aside_data_go_with_the_volume():
    set_aside = LeftoverView(node_name="n3", action="keep", since_ms=0, path="/old")
    cluster = Cluster(volume("data", standby=standby("shop/data"), leftovers=(set_aside,)))
    assert await delete(cluster) == (("shop/data",), {})
    assert cluster.calls == ["standby/remove data", "remove data", "remove set-aside data"]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"standby": standby("shop/data"), "is_orphan": False}, "it is in use"),
        (
            {"standby": standby("shop/data", "shop/srv")},
            "its file standby on n2 also has a copy of shop/srv, which is kept",
        ),
    ],
)
async def test_standby_stays_if_anything_in_it_does_and_other_volumes_are_still_deleted(fields, reason):
    cluster = Cluster(volume("data", **fields), volume("srv", path="/srv"), volume("logs"))
    assert await delete(cluster) == (("shop/logs",), {"shop/data": reason})
    assert cluster.calls == ["remove logs"]


async def test_volume_on_a_node_that_is_off_is_not_reported_as_deleted(autojump_clock):
    warnings = []
    assert await delete(Cluster(volume("data"), off=("n2",)), warnings.append) == (
        (),
        {"shop/data": "its deletion has begun, but n2 has yet to delete it"},
    )
    assert "n2 did not respond" in warnings[0].text
