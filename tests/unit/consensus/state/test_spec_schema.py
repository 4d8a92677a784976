"""The schema that a spec needs. A released number never changes, or nodes would disagree about a log entry."""

from itertools import combinations

import pytest

from consensus.state.schema import schema_of_spec
from tests.support.added_spec_fields import FEATURES, spec_with


@pytest.mark.parametrize("feature", FEATURES)
def test_spec_needs_the_schema_that_added_its_feature(feature):
    schema, _ = FEATURES[feature]
    assert schema_of_spec(spec_with(feature)) == schema


def test_spec_with_two_features_needs_the_newer_schema():
    for first, second in combinations(FEATURES, 2):
        first_schema, first_fields = FEATURES[first]
        second_schema, second_fields = FEATURES[second]
        if first_fields.keys().isdisjoint(second_fields):
            assert schema_of_spec(spec_with(first, second)) == max(first_schema, second_schema), (first, second)
