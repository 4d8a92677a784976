"""The verdict on a project that needs the services of other projects."""

import pytest
from msgspec.structs import replace

from consensus.verdict import driver as verdict_driver
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import PostgresSpec
from orca.model.spec.connectivity import following, with_network
from orca.model.spec.network_options import NetworkAttachment
from orca.model.spec.service import ContainerImage
from tests.support.consensus.scheduler.failover_world import app
from tests.support.consensus.scheduler.layouts import cluster, deploy, doctor, service, status, staying_down
from tests.unit.node.services.test_failover_predictions import plan
from tests.unit.node.services.test_node_loss import start_streaming

FAILS_OVER = FailoverSpec()
POSTGRES = with_network(
    service("shared/postgres", "databases", aliases=("pg",)),
    attachments={"databases": NetworkAttachment(aliases=("Main.DB",)), "default": NetworkAttachment(aliases=("own",))},
)
URL = {"DATABASE_URL": "postgres://app@postgres:5432/shop"}


def web(env=URL, networks=("databases",), **changes):
    return replace(service("shop/web", *networks, failover=FAILS_OVER, env=env), **changes)


def stateless(path, *networks, **fields):
    return service(path, *networks, volume="", **fields)


def problems(world):
    return [gap.problem for gap in status(world).gaps]


def home(world, name="shared/postgres"):
    return world.copies(name)[0].node.removeprefix("n-")


@pytest.mark.parametrize(
    "spec",
    [
        web(),
        web({"DB_HOST": "Postgres"}),
        web({"DB_HOSTS": "elsewhere, pg"}),
        web({"DSN": "host=main.db user=app"}),
        web({"DB": "shared-postgres-1:5432"}),
        web({"DB": "postgres.databases.shop.orca.internal"}),
        web({"DB": "own.default.shared.orca.internal."}),
        web({"DB": f"postgres://app:\x001.{'x' * 300}\x00@postgres/shop"}),
        web({"API": "https://postgres.test/v1"}, networks=()),
        web({}, source=ContainerImage(image="web:1", command=("serve", "--host", "pg"))),
        with_network(web({}), links={"db": "postgres"}),
        web({f"HOST_{number}": f"cache{number}" for number in range(8)} | URL),
    ],
)
def test_database_with_one_copy_in_another_project_is_an_exception(spec):
    caches = [stateless(f"shared/cache{number}", "databases") for number in range(8 if len(spec.env) > 8 else 0)]
    world = deploy(cluster(), POSTGRES, *caches, spec)

    assert status(world).label == "partly protected"
    assert problems(world) == [f"web depends on shared/postgres, which would stay down without {home(world)}"]
    assert {name for name, loss in doctor(world).items() if "shop/web" in staying_down(loss)} == {home(world)}


@pytest.mark.parametrize(
    "specs",
    [
        [web({})],
        [web(networks=())],
        [web({"DB_HOST": "own"})],
        [web({"DB_HOST": "postgres.default.shop.orca.internal"})],
        [web({"DB_HOST": "postgres.databases.shared.orca.internal.example.com"})],
        [web({"DB_USER": "postgres"})],
        [web(source=ContainerImage(image="web:1", extra_hosts=("postgres:192.0.2.9",)))],
        [web(), service("shop/postgres", failover=FAILS_OVER, volume="own", routes=())],
    ],
)
def test_name_that_does_not_lead_to_the_database_is_no_exception(specs):
    world = deploy(cluster(), POSTGRES, *specs)
    assert problems(world) == []
    assert not any(map(staying_down, doctor(world).values()))


@pytest.mark.parametrize("fields", [{"failover": FAILS_OVER}, {"volume": ""}, {"replicas": 0}])
def test_dependency_that_survives_any_loss_or_is_not_meant_to_run_is_no_exception(fields):
    world = deploy(cluster(), service("shared/postgres", "databases", **fields), web())
    assert problems(world) == []
    assert not any(map(staying_down, doctor(world).values()))


def test_sidecar_resolves_names_in_the_networks_that_it_joins():
    sidecar = following(with_network(app("worker", volume="", env=URL, networks=()), mode="service:web"))
    world = deploy(cluster(), POSTGRES, web({}), sidecar)
    assert "worker depends on shared/postgres" in problems(world)[0]


def test_dependencies_are_followed_through_projects_and_cycles():
    api = stateless("api/api", "front", "databases", env=URL | {"CALLBACK": "http://web"})
    world = deploy(cluster(), POSTGRES, api, web({"API": "http://api"}, networks=("front",)))
    assert problems(world) == [f"web depends on api/api, which would stay down without {home(world)}"]
    assert staying_down(doctor(world)[home(world)]) == {"shop/web"}


def test_dependency_that_only_one_of_its_standbys_could_run_is_an_exception():
    world = deploy(cluster("a b c d"), service("shared/postgres", "databases", failover=FAILS_OVER), web())
    for standby in world.state.failover["shared"].standbys:
        world.nodes = tuple(replace(node, accepts_work=node.id != standby) for node in world.nodes)
        assert "web depends on shared/postgres" in "".join(problems(world))


def test_dependency_that_fails_over_without_its_latest_writes_is_an_exception():
    world = deploy(cluster(), service("shared/postgres", "databases", failover=FAILS_OVER, image="mongo"), web())
    assert problems(world) == [
        f"web depends on shared/postgres, which may lose acknowledged writes without {home(world)}"
    ]


def test_dependency_whose_node_is_down_already_remains_an_exception():
    world = cluster("a b c d e", "abcde")
    deploy(world, web())
    free = next(node.name for node in world.nodes if node.id not in world.group.members)
    deploy(world, replace(POSTGRES, placement=replace(POSTGRES.placement, node=free)))
    world.lose(free)
    world.run(30)
    assert problems(world) == [f"web depends on shared/postgres, which would stay down without {free}"]
    assert staying_down(doctor(world)[free]) == {"shop/web"}


def test_plan_names_the_dependency():
    (gap,) = plan(deploy(cluster(), POSTGRES), web()).protection.gaps
    assert "web depends on shared/postgres" in gap.problem


@pytest.mark.parametrize("project", ["shop", "shared"])
def test_replicated_database_is_an_exception_only_while_no_standby_may_be_promoted(project):
    database = service(f"{project}/postgres", "databases", volume="pg", image="postgres:17", routes=())
    database = replace(database, postgres=PostgresSpec(), failover=FAILS_OVER if project == "shop" else None)
    assert plan(cluster(), database, web()).protection.gaps == ()

    world = deploy(cluster(), database, web())
    world.state.leftovers.clear()
    world.run()
    primary, *_ = start_streaming(world, database.id)
    assert problems(world) == []
    assert not any(map(staying_down, doctor(world).values()))

    world.state.postgres[database.id] = replace(world.state.postgres[database.id], is_protected=False)
    assert [gap.kind.value for gap in status(world).gaps] == ["dependency"]
    assert "shop/web" in staying_down(doctor(world)[primary.removeprefix("n-")])


async def test_verdict_follows_the_projects_that_it_needs_and_no_others(monkeypatch):
    world, runs, forecast = deploy(cluster(), web()), [], verdict_driver.loss_gaps
    monkeypatch.setattr(verdict_driver, "loss_gaps", lambda *inputs: runs.append(inputs) or forecast(*inputs))

    async def label_after(*specs):
        (view,) = await deploy(world, *specs).verdicts.views(["shop"])
        return view.protection.label

    assert await label_after() == "protected"
    assert await label_after(stateless("other/postgres")) == "protected"
    assert len(runs) == 1
    assert await label_after(stateless("shared/postgres", "databases")) == "protected"
    assert await label_after(POSTGRES) == "partly protected"
    assert await label_after(replace(POSTGRES, failover=FAILS_OVER)) == "protected"
