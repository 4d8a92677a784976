"""Name resolution per caller, from the cluster state to addresses."""

import msgspec
from msgspec.structs import replace

from consensus.state.commands.base import SCHEMA
from consensus.state.records.previews import PreviewRecord
from node.network.dns.names import parse_name, search_domain
from node.network.dns.resolver import Resolver, Unresolved
from node.network.dns.snapshot import DnsSnapshot
from node.network.dns.snapshot_builder import SnapshotBuilder
from node.runtime.network_attachment_types import Attachment
from orca.model.ids import ProjectName
from orca.model.replicas.allocation import Phase
from orca.model.spec.compose_labels import CONTAINER_NAME_LABEL, PROJECT_LABEL, SERVICE_LABEL
from orca.model.spec.connectivity import with_network
from orca.model.spec.service import PlacementSpec, ServiceMode
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.network.test_service_directory import HERE, Seen

STRANGER = "192.0.2.1"


class Names(Seen):
    """Every replica has a cluster address. The containers of this node have another one, on their bridge."""

    def __init__(self, *specs):
        self.numbers = {}
        super().__init__(*specs)
        self.builder = self.new_builder()

    def new_builder(self):
        return SnapshotBuilder(HERE, lambda: self.world.state, self.believed, self.directory, self)

    def look(self):
        super().look()
        for status in self.world.statuses.values():
            self.believed.put_status(replace(status, address=self.cluster_address(status.allocation)))

    def cluster_address(self, allocation):
        return f"10.0.0.{self.numbers.setdefault(allocation, len(self.numbers) + 1)}"

    def address_from_here(self, replica):
        return self.address(replica.id) if replica.node == HERE else self.cluster_address(replica.id)

    def address(self, allocation, *_):
        return self.cluster_address(allocation).replace("10.0", "172.18")

    def attachments(self):
        local = self.world.state.allocation_table.of_node(HERE)
        return {one: (Attachment(bridge="br-1", address=self.address(one), namespace=""),) for one in local}

    def report(self, allocation, **fields):
        self.believed.put_status(replace(self.believed.statuses[allocation.id], **fields))

    def replicas(self, service="default/web"):
        return sorted(self.world.copies(service), key=lambda one: (one.slot, one.revision))

    def resolver(self):
        return Resolver(msgspec.json.decode(msgspec.json.encode(self.builder.current()), type=DnsSnapshot))

    def resolve(self, name, client=STRANGER):
        return self.resolver().resolve(name, client, lambda _: []).records

    def search(self, name, project="default", network="default", client=STRANGER):
        found = self.resolve(f"{name}.{search_domain(project, network)}", client)
        return None if found is Unresolved.DENY else found

    def service(self, name):
        return [str(self.directory.address_of(self.world.state.services[name]))]


def test_name_resolves_to_a_service_or_alias_in_the_same_project_and_network():
    shop = ProjectName("shop")
    seen = Names(
        make_spec("db", networks=("default", "Back.End")),
        make_spec("db", project=shop),
        make_spec("store", project=shop, aliases=("db", "Cache.v1"), networks=("default", "inner")),
    )
    assert seen.search("db") == seen.search("db", network="Back.End") == seen.service("default/db")
    assert seen.search("db", "shop") == seen.service("shop/db"), "a name beats an alias"
    assert seen.search("db", "shop", "inner") == seen.search("cache.v1", "shop") == seen.service("shop/store")
    assert seen.search("store") is seen.search("store-1") is seen.search("tasks.store") is None, "another project's"
    assert parse_name("orca.internal") is None
    assert parse_name("shop.orca.internal") is None


def test_container_has_the_names_that_compose_gives_it():
    labels = {PROJECT_LABEL: "my_shop", SERVICE_LABEL: "db", CONTAINER_NAME_LABEL: "Store"}
    seen = Names(make_spec("db", project=ProjectName("my-shop"), labels=labels, replicas=1))
    assert seen.search("my_shop-db-1", "my-shop") == seen.service("my-shop/db")
    assert [replica.name for replica in seen.builder.current().services[0].replicas] == ["store"]


def test_names_follow_a_deploy_and_an_unchanged_snapshot_is_the_same_object():
    seen = Names(make_spec("db"))
    before = seen.builder.current()
    seen.report(seen.replicas("default/db")[0], reason="nothing that DNS depends on")
    assert seen.builder.current() is before
    assert seen.search("cache") is None
    seen.world.put(make_spec("db", aliases=("cache",)))
    assert seen.search("cache") == seen.service("default/db")


def test_name_without_the_search_domain_depends_on_the_caller():
    spec = make_spec(replicas=2, aliases=("example.com",))
    seen = Names(spec)
    seen.world.state.schema = SCHEMA
    seen.world.put(make_spec("db"), with_network(spec, links={"SQL": "db"}))
    client = next(seen.address(one.id) for one in seen.replicas() if one.node == HERE)
    assert seen.resolve("db", client) == seen.resolve("sql", client) == seen.service("default/db")
    assert len(seen.resolve("tasks.web", client)) == 2
    assert seen.resolve("db") is seen.resolve("tasks.example.com", client) is Unresolved.FORWARD
    resolver = Resolver(seen.builder.current())
    assert (resolver.needs_caller("sql", STRANGER), resolver.needs_caller("sql", client)) == (True, False)


def test_running_replicas_have_names_whether_or_not_they_are_ready():
    seen = Names(make_spec(replicas=3))
    replicas = seen.replicas()
    addresses = [seen.address_from_here(one) for one in replicas]
    seen.report(replicas[0], is_ready=False)
    seen.report(replicas[2], is_ready=False, phase=Phase.BACKOFF, address="")
    for prefix in ("web-", "default-web-", "default_web_"):
        assert [seen.search(f"{prefix}{number}") for number in range(5)] == [
            None, addresses[:1], addresses[1:2], None, None,
        ]  # fmt: skip
    assert seen.search("tasks.web") == addresses[:2]


def test_service_or_alias_beats_a_replica_name():
    seen = Names(make_spec(replicas=2), make_spec("web-1"), make_spec("other", aliases=("web-2", "tasks.web")))
    assert seen.search("web-1") == seen.service("default/web-1")
    assert seen.search("web-2") == seen.search("tasks.web") == seen.service("default/other")


def test_without_a_cluster_address_a_replica_is_reached_on_its_bridge_or_through_its_service():
    seen = Names(make_spec(replicas=2))
    near, far = sorted(seen.replicas(), key=lambda one: one.node != HERE)
    for one in (near, far):
        seen.report(one, address="")
    assert seen.search(f"web-{near.slot + 1}") == seen.search("tasks.web") == [seen.address(near.id)]
    assert seen.search(f"default-web-{far.slot + 1}") == seen.service("default/web")
    assert seen.search(f"web-{far.slot + 1}") is None, "the service address might lead to another replica"


def test_replica_resolves_its_own_names_to_an_address_that_it_can_bind():
    seen = Names(make_spec(replicas=2))
    (near,) = (one for one in seen.replicas() if one.node == HERE)
    own = seen.address(near.id)
    assert seen.search("web", client=own) == seen.search(f"web-{near.slot + 1}", client=own) == [own]


def test_container_is_known_while_its_post_start_hooks_run():
    seen = Names(make_spec(replicas=2))
    (near,) = (one for one in seen.replicas() if one.node == HERE)
    seen.report(near, phase=Phase.STARTING, is_ready=False, address="")
    seen.attachments = dict
    assert seen.resolve("web", seen.address(near.id)) is Unresolved.FORWARD
    del seen.attachments
    assert seen.resolve("web", seen.address(near.id)) == seen.service("default/web")


def test_in_a_start_first_update_the_name_moves_when_the_new_replica_is_ready():
    seen = Names(make_spec())
    seen.world.put(make_spec(env={"VERSION": "2"}))
    seen.world.think_all()
    old, new = seen.replicas()
    for is_ready, expected in ((False, old), (True, new)):
        seen.world.report(new.id, Phase.RUNNING, is_ready=is_ready)
        seen.look()
        assert seen.search("web-1") == seen.search("tasks.web") == [seen.address_from_here(expected)]


def test_restarted_daemon_answers_from_the_snapshot_until_it_has_fresh_state():
    seen = Names(make_spec(replicas=2))
    before, expected = seen.builder.current(), seen.search("tasks.web")
    first, second = seen.replicas()
    seen.believed.drop_status(first.id)
    seen.report(second, phase=Phase.PENDING, is_ready=False, address="")
    seen.builder = seen.new_builder()
    seen.builder.inherit(before)
    assert seen.builder.current() == before
    seen.report(second, phase=Phase.FAILED)
    assert seen.search("tasks.web") == expected[:1]


def test_compose_name_of_a_single_replica_survives_redeploys():
    seen = Names(make_spec())
    assert seen.search("default-web-1") == seen.service("default/web")


def test_only_replica_finds_itself_by_the_service_name_before_it_is_ready():
    seen = Names(make_spec(aliases=("store1",)), make_spec("db"))
    (replica,) = (one for one in (*seen.replicas(), *seen.replicas("default/db")) if one.node == HERE)
    name, own = replica.service.partition("/")[2], seen.address(replica.id)
    seen.report(replica, phase=Phase.STARTING, is_ready=False, address="")

    seen.attachments = dict
    full_name = f"{name}.{search_domain('default', 'default')}"
    assert Resolver(seen.builder.current()).needs_caller(full_name, own), "its first query may precede its address"
    del seen.attachments

    assert seen.search(name, client=own) == seen.resolve(name, own) == [own]
    assert seen.search(name) == seen.service(replica.service)


def test_names_of_the_source_lead_to_the_previews_own_services():
    seen = Names(
        make_spec("db", project="shop"),
        make_spec("db", project="pr"),
        make_spec("web", project="pr", mode=ServiceMode.GLOBAL),
    )
    seen.world.state.project_copies["pr"] = PreviewRecord(source="shop")
    (caller,) = (seen.address(replica.id) for replica in seen.replicas("pr/web") if replica.node == HERE)

    for name in ("shop-db-1", "shop_db_1", "db.default.shop.orca.internal", "shop-db-1.default.shop.orca.internal"):
        assert seen.resolve(name, caller) == seen.service("pr/db")
    assert seen.search("shop-db-1", "shop") == seen.service("shop/db")


def test_removed_service_keeps_its_name_and_address_until_its_replica_stops():
    seen = Names(make_spec("queue", placement=PlacementSpec(node="a")))
    address, (replica,) = seen.service("default/queue"), seen.replicas("default/queue")
    seen.world.remove("default/queue")
    assert seen.search("queue") == address
    (route,) = seen.table().services
    assert ([str(route.address)], [container.allocation for container in route.local]) == (address, [replica.id])

    seen.report(replica, phase=Phase.STOPPING, is_ready=False)
    assert not any(route.local for route in seen.table().services)
    seen.world.settle()
    assert seen.search("queue") is None


def test_removed_service_leaves_its_name_to_an_alias():
    seen = Names(make_spec("db"))
    seen.world.put(make_spec("postgres", aliases=("db",)), prune=("default",))
    assert seen.search("db") == seen.service("default/postgres")
