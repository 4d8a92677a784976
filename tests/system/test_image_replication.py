"""Built images on three hosts, each with its own engine."""

import pytest

from tests.support.image_app import App
from tests.support.images import docker
from tests.support.waiting import until
from tests.system.computers import SETTLE_S, join_all
from tests.system.machines import machines, need_engines

pytestmark = pytest.mark.docker
UNREPEATABLE = "RUN cat /proc/sys/kernel/random/uuid > /build-id\n"


def test_built_image_outlives_its_builder_and_a_cold_rebuild_changes_nothing(tmp_path):
    need_engines()
    app = App(tmp_path)

    def served(*hosts):
        found = [(one, docker("ps", "-qf", f"label=orca.service={app.id}", host=one.engine).split()) for one in hosts]
        return [docker("exec", ids[0], "cat", "/version", "/build-id", host=one.engine) for one, ids in found if ids]

    with machines(3) as (hosts, _):
        join_all(hosts)
        first, second, builder = hosts
        builds = []
        for version in ("one", "two"):
            app.source(version, more=UNREPEATABLE)
            app.service('build = "./src"', "[service.placement]", 'prefer = [{ match = "name == n3", weight = 100 }]')
            assert "warning" not in builder.orca(*app.args()).good().err
            builds += served(builder)
        assert [one[:3] for one in builds] == ["one", "two"]
        builder.cut_power()
        assert until(lambda: served(first, second), "the replica moves", SETTLE_S) == builds[1:]

        second.orca(*app.args("plan"), "--exit-code").good()
        assert "unchanged" in second.orca(*app.args()).good().err
        first.orca("rollback", app.id).good()
        assert first.orca("exec", app.id, "--", "cat", "/version", "/build-id").good().out == builds[0]
