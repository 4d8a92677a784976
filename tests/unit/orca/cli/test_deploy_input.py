"""Files that a deploy passes over are named, and their services are not pruned."""

from types import SimpleNamespace

import pytest
import trio

from orca.cli.services.deploy_input import load_for_cluster
from orca.cli.services.service_files import FileOptions
from orca.errors import InvalidSpecError
from orca.model.sources.variables import ProjectVariables, VariablesReply
from orca.specs.text_loader import load_text
from tests.support.docker_compose import write_files

WEB, DB = "services: {web: {image: a}}\n", "services: {my_db: {image: '${UNSET:?}'}}\n"
WEB_TOML, DB_TOML = (f'[[service]]\nname = "{name}"\nimage = "a"\n' for name in ("web", "my-db"))


class Deployed:
    @property
    def about_sources(self):
        return self

    async def variables(self, _project):
        return VariablesReply(variables=ProjectVariables(is_complete=True), can_store_files=True)

    async def services(self):
        return SimpleNamespace(
            services=[SimpleNamespace(id=f"shop/{one}", project="shop") for one in ("web", "my-db", "old")]
        )


def load(*paths, is_foreign=False):
    options = FileOptions(project="shop", prune=True, is_foreign=is_foreign)
    return trio.run(load_for_cluster, Deployed(), list(map(str, paths)), options).given


@pytest.mark.parametrize(
    "files",
    [
        {"service.toml": WEB_TOML, "compose.yaml": DB},
        {"service.toml": WEB_TOML, "compose.override.yml": DB},
        {"service.toml": WEB_TOML, "db.yaml": DB, "compose.yaml": "include: [{path: [db.yaml]}]"},
        {"compose.yaml": WEB, "docker-compose.yml": DB},
        {"compose.yaml": WEB, "compose.prod.yaml": DB},
        {"compose.yaml": WEB, "db/compose.yaml": DB},
        {"compose.yaml": WEB, "services/shop/service.toml": DB_TOML},
        {"services/shop/service.toml": WEB_TOML, "services/shop/compose.yaml": DB},
        {".env": "COMPOSE_FILE=a.yaml", "a.yaml": WEB, "compose.yaml": DB},
        {"compose.yaml": "services: {web: {image: a}, my_db: {image: a, profiles: [data]}}"},
    ],
    ids=" ".join,
)
def test_service_that_was_passed_over_is_kept(tmp_path, files):
    given = load(write_files(tmp_path, files), is_foreign=True)
    assert ([one.id for one in given.specs], given.keep) == (["shop/web"], ("shop/my-db",))
    assert given.warnings[0].startswith(list(files)[-1])


@pytest.mark.parametrize(
    "text", ["services: [", "include: [compose.yaml]", "include: [../outer.yaml]", "include: [$A]"]
)
def test_file_with_unknown_services_keeps_them_all(tmp_path, text):
    write_files(tmp_path, {"outer.yaml": WEB, "tree/service.toml": WEB_TOML, "tree/compose.yaml": text})
    assert load(tmp_path / "tree", is_foreign=True).keep == ("shop/my-db", "shop/old")


def test_named_files_keep_the_services_of_those_beside_them(tmp_path):
    write_files(tmp_path, {"compose.yaml": WEB, "service.toml": DB_TOML})
    assert load(tmp_path / "compose.yaml").keep == ("shop/my-db",)
    both = load(tmp_path, tmp_path / "compose.yaml")
    assert (len(both.specs), both.keep, both.warnings) == (2, (), ())


def test_included_file_and_other_project_keep_nothing(tmp_path):
    write_files(tmp_path, {"compose.yaml": "include: [web/compose.yaml]", "web/compose.yaml": WEB})
    assert not load(tmp_path).warnings
    assert not load(write_files(tmp_path, {"blog/compose.yaml": DB + "name: blog"})).keep


def test_fault_in_the_file_of_a_preview_is_not_joined_by_conflicts_with_its_origin(tmp_path):
    web = "services:\n  web: {image: a, ports: ['8080:80']}\n"
    (origin,) = load_text(web, filename="compose.yaml", project="shop").specs

    class WithOrigin(Deployed):
        async def service(self, _service):
            return SimpleNamespace(spec=origin)

    write_files(tmp_path, {"compose.yaml": web + "  worker: {image: a, depends_on: [queue]}\n"})
    with pytest.raises(InvalidSpecError) as refusal:
        trio.run(load_for_cluster, WithOrigin(), [str(tmp_path)], FileOptions(project="staging"))

    (problem,) = refusal.value.problems
    assert "queue" in problem.message
