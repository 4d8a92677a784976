"""Hypothesis strategies for the fields of commands: names, times and text, mostly valid."""

from typing import Any

from hypothesis import strategies as st

from orca.model.ids import AllocationId, NodeId, RequestId, SecretId, ServiceId, SpecRevision, TokenId
from orca.model.spec.service import RouteSpec
from orca.model.units import WallMs

Drawn = st.SearchStrategy[Any]


def few(one: Drawn) -> Drawn:
    return st.lists(one, max_size=3).map(tuple)


def mostly(good: Drawn, *bad: object) -> Drawn:
    """`good`, and now and then one of `bad`: most commands must do something."""
    # Not by a repeated branch, which hypothesis would take for one.
    return st.integers(0, 30).flatmap(lambda number: st.sampled_from(bad) if number == 17 else good)


NAMES = st.sampled_from(["web", "db"])
SERVICES = NAMES.map(lambda name: ServiceId(f"default/{name}"))
ALLOCATION_IDS = st.integers(0, 6).map(lambda number: AllocationId(f"c{number}"))
REVISIONS = st.integers(1, 6).map(SpecRevision)
ROUTES = st.sampled_from([(), (), (RouteSpec(domain="a.example"),), (RouteSpec(path="/x"),)])
TIMES = mostly(st.integers(0, 1000), -(2**63), -1, 2**53, 2**53 + 1, 2**64 - 1).map(WallMs)
ENDS = st.integers(0, 5000).map(WallMs)
REQUESTS = st.integers(0, 60).map(lambda number: RequestId(f"r{number}"))
NODES = st.sampled_from(["n-1", "n-2", "n-3"]).map(NodeId)
TEXTS = mostly(st.sampled_from(["a", "ä b"]), "", "x" * 300)
HASHES = mostly(st.just(b"h" * 32), b"i" * 32, b"short")
TOKENS = st.sampled_from(["t1", "t2"]).map(TokenId)
SECRETS = mostly(st.sampled_from(["shop/db", "/all"]), "nonsense").map(SecretId)
