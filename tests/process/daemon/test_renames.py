"""Renames on a real node: never two writers, never silently empty, and the printed advice keeps the data."""

import re

import pytest
import yaml

from tests.support.images import WEB_IMAGE, ensure_image

pytestmark = pytest.mark.docker
WRITER = "trap 'sleep 3; echo stop >> /data/log; exit' TERM; echo start >> /data/log; while :; do sleep 0.1; done"
"""Stops more slowly than its successor starts."""


def write(directory, project, name, mounts, volumes=None, image=WEB_IMAGE):
    service = {"image": image, "command": ["sh", "-c", WRITER], "volumes": mounts}
    file = directory / "compose.yaml"
    file.write_text(yaml.safe_dump({"name": project, "services": {name: service}, "volumes": volumes or {}}))
    return str(file)


def log(node, service):
    return node.cli("exec", service, "--", "cat", "/data/log").good().out.split()


def test_renamed_service_and_project_keep_their_data_by_following_the_advice(node, tmp_path):
    image = ensure_image("orca-test-declared:1", changes=["VOLUME /data"])
    node.cli("deploy", write(tmp_path, "first", "db", [], image=image)).good()

    renamed = write(tmp_path, "first", "database", [], image=image)
    source = re.search(r"`(\S+):/data`", node.cli("plan", renamed).good().err)[1]
    renamed = write(tmp_path, "first", "database", [f"{source}:/data"], {source: None}, image)
    assert "orca rm first/db" in node.cli("plan", renamed, "--json").json()["refusal"]
    refused = node.cli("deploy", renamed)
    assert (refused.code, "--prune" in refused.err) == (4, True)
    node.cli("deploy", renamed, "--prune").good()
    assert log(node, "first/database") == ["start", "stop", "start"]

    # The advice must also work after the deploy that printed it has started an empty volume.
    warning = node.cli("deploy", write(tmp_path, "second", "database", [f"{source}:/data"], {source: None})).good().err
    exact = {"kept": {"external": True, "name": re.search(r"orca-first-\S+", warning)[0]}}
    linked = write(tmp_path, "second", "database", ["kept:/data"], exact)
    assert "first/database also writes" in node.cli("deploy", linked, "--prune").err
    node.cli("rm", "first/database", "--yes", "--detach").good()
    node.cli("deploy", linked, "--yes").good()
    assert log(node, "second/database") == ["start", "stop"] * 2 + ["start"]
    node.cli("rm", "second/database", "--yes", "--detach").good()


def test_renamed_project_directory_gets_no_second_writer(node, tmp_path):
    (old := tmp_path / "shop").mkdir()
    node.cli("deploy", write(old, "shop", "db", ["./data:/data"])).good()
    node.wait_ready("shop/db")
    moved = write(old.rename(tmp_path / "store"), "store", "db", ["./data:/data"])
    assert "shop/db also writes" in node.cli("deploy", moved).err
    node.cli("rm", "shop/db", "--yes", "--detach").good()
    node.cli("deploy", moved).good()
    assert log(node, "store/db") == ["start", "stop", "start"]
    node.cli("rm", "store/db", "--yes", "--detach").good()
