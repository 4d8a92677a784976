"""Indexes and change readers give what a scan of the table would."""

import copy
import random

from consensus.state.tables.services import route_claims
from consensus.state.tables.tracked import CHANGES_KEPT, ChangeReader, TrackedTable
from orca.model.spec.service import RouteSpec
from tests.support.consensus.desired_state import Cluster, make_spec


def test_index_equals_a_scan_whenever_it_was_built():
    cluster, rng = Cluster(), random.Random(1)
    routes = [RouteSpec(path=f"/{number}") for number in range(6)]
    for _ in range(200):
        spec = make_spec(rng.choice("abcd"), project=rng.choice("pq"), routes=(rng.choice(routes),))
        if rng.random() < 0.3:
            cluster.remove(spec.id)
        else:
            cluster.put(spec)

        records = list(cluster.state.services.values())
        assert len({record.spec.routes[0].path for record in records}) == len(records), "two services share a route"
        for table in (cluster.state.service_table, cluster.state.freeze().service_table):
            assert table.of_projects("p") == [record for record in records if record.spec.project == "p"]
            holders = [record for record in records if record.spec.routes == spec.routes]
            assert table.find(route_claims, [spec.routes[0].claim]) == holders


def test_reader_names_the_changed_keys_or_admits_that_it_cannot():
    table, reader = TrackedTable({"a": 1, "b": 1}), ChangeReader()
    assert reader.read(table) is None
    table["c"] = table.pop("a")
    copy.copy(table)["d"] = 1
    assert reader.read(table) == {"a", "c"}
    assert reader.read(table) == set()

    for number in range(CHANGES_KEPT + 1):
        table["b"] = number
    assert reader.read(table) is None
    assert reader.read(copy.copy(table)) is None
    assert reader.read({}) is None
