"""The verdict resolves a name to the same service as a node's DNS server."""

import itertools

from msgspec.structs import replace

from node.network.dns.names import NameIndex, queries_for
from orca.model.references.resolution import ServiceNames
from orca.model.spec.connectivity import with_network
from orca.model.spec.network_options import NetworkAttachment
from orca.model.spec.service import ContainerImage
from tests.support.consensus.scheduler.layouts import cluster, deploy, service
from tests.unit.node.network.dns.test_resolver import Names

SPECS = (
    service("one/db", "net", volume="", replicas=2, aliases=("Store", "app")),
    replace(service("one/app", "Back.End", volume=""), source=ContainerImage(image="app", hostname="box")),
    with_network(service("two/db", "Back.End", volume=""), attachments={"default": NetworkAttachment(aliases=("x",))}),
    with_network(service("two/web", "net", "Back.End", volume="", aliases=("db-1",)), links={"Link": "store"}),
    service("three/box", "net", volume="", aliases=("web", "a.b")),
)
SHORT = (
    *("db", "store", "app", "box", "x", "web", "link", "a.b", "none"),
    *("db-1", "db-2", "db-3", "one-db-2", "two_db_1", "tasks.db", "tasks.store", "tasks.a.b"),
)


def test_every_name_leads_where_the_dns_server_sends_it():
    seen = Names()
    seen.world = deploy(cluster(), *SPECS)
    services = seen.builder.current().services
    index, names = NameIndex(services), ServiceNames(SPECS)
    scopes = itertools.product(("default", "net", "back-end"), ("one", "two", "three"))
    suffixes = ["", ".orca.internal", *(f".{network}.{project}.orca.internal" for network, project in scopes)]

    for spec, short, suffix in itertools.product(SPECS, SHORT, suffixes):
        caller = next(found for found in services if (found.project, found.name) == (spec.project, spec.name))
        named = next(filter(None, map(index.find, queries_for(short + suffix, caller))), None)
        expected = [] if named is None else [f"{named.service.project}/{named.service.name}"]
        assert [target.id for target in names.resolve(spec, short + suffix)] == expected, (spec.id, short + suffix)
