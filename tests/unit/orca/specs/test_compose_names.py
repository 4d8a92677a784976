"""The labels and names that the containers of a Compose service get."""

import pytest
from msgspec.structs import replace

from orca.model.spec.compose_labels import container_labels, container_names, with_own_names
from orca.model.spec.connectivity import replica_names
from orca.specs.text_loader import load_text


def database(keys=""):
    text = f"name: my_shop\nservices:\n  my_db: {{image: 'postgres:17', volumes: [/data], {keys}}}\n"
    return load_text(text, filename="compose.yaml").specs[0]


def test_names_keep_the_spelling_of_the_file():
    spec = database()
    assert container_names(spec, 1) == ("my_shop-my_db-2",)
    assert "my_shop-my_db-2" in replica_names(spec, 1)
    assert container_labels(spec, 1, is_one_off=False) == {
        "com.docker.compose.project": "my_shop",
        "com.docker.compose.service": "my_db",
        "com.docker.compose.container-number": "2",
        "com.docker.compose.oneoff": "False",
    }


def test_container_name_is_for_the_first_replica():
    spec = database("container_name: postgres")
    assert [container_names(spec, slot)[0] for slot in (0, 1)] == ["postgres", "my_shop-my_db-2"]


def test_preview_cannot_be_taken_for_production():
    preview = with_own_names(replace(database("container_name: postgres"), project="review"))
    assert container_names(preview, 0) == ("review-my_db-1",)
    assert container_labels(preview, 0, is_one_off=False)["com.docker.compose.project"] == "review"


def test_labels_cannot_name_another_project():
    spec = database("labels: {com.docker.compose.project: bank}")
    forged = replace(spec, labels=spec.labels | {"com.docker.compose.project": "bank"})
    assert container_labels(spec, 0, is_one_off=False)["com.docker.compose.project"] == "my_shop"
    assert container_labels(forged, 0, is_one_off=False)["com.docker.compose.project"] == "my-shop"


@pytest.mark.parametrize(("keys", "has_init"), [("", False), ("init: true", True), ("x-orca: {postgres: true}", True)])
def test_init_is_off_unless_the_file_asks_or_orca_runs_the_first_process(keys, has_init):
    assert database(keys).source.init is has_init
