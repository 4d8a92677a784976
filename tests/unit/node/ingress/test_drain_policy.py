"""Requests get a long stop timeout, unless the service has its own drain timeout."""

import pytest

from node.ingress.drain_policy import aborts_after_drain
from orca.model.spec.service import ServiceSpec


@pytest.mark.parametrize(
    ("fields", "aborts"),
    [({}, True), ({"stop_timeout_s": 120}, False), ({"stop_timeout_s": 120, "drain_timeout_s": 2}, True)],
)
def test_requests_outlast_only_the_default_drain(fields, aborts):
    assert aborts_after_drain(ServiceSpec(name="web", source=None, **fields)) is aborts
