"""Mosquitto gets its setting without a change to the user's file. The stage `apps` runs the real server."""

import subprocess
from pathlib import Path

import pytest

from node.app_data.write_settings import with_start_script
from node.services.spec_adaptation import with_append_only_setting
from orca.model.spec.service import MountSpec
from tests.support.consensus.desired_state import Cluster, make_spec

SETTING = "\nautosave_on_changes true\nautosave_interval 1\n"
DATA = (MountSpec(target="/mosquitto/data", source="data"),)


def started_with(directory, *arguments):
    """Return the arguments that the server gets."""
    server = directory / "mosquitto"
    server.write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    server.chmod(0o755)
    spec = with_start_script(make_spec(image="eclipse-mosquitto:2"), None, None)
    environment = spec.env | {"ORCA_MOSQUITTO_DIRECTORY": str(directory / "made")}
    command = [*spec.source.entrypoint, "env", server, *arguments]
    return subprocess.check_output(command, env=environment, cwd=directory, text=True).splitlines()


def test_own_file_is_included_by_a_link_and_the_setting_comes_last(tmp_path):
    own = tmp_path / "my broker.conf"
    own.write_text("persistence true\nautosave_interval 1800")
    option, file, verbose = started_with(tmp_path, "-c", own.name, "-v")
    assert (option, verbose) == ("-c", "-v")
    assert Path(file).read_text() == f"include_dir {tmp_path}/made/own\n{SETTING}"
    assert (tmp_path / "made/own/mosquitto.conf").resolve() == own


def test_file_that_includes_others_is_copied_because_only_the_main_one_may(tmp_path):
    (tmp_path / "own.conf").write_text("include_dir /more")
    _, file = started_with(tmp_path, "--config-file", "own.conf")
    assert Path(file).read_text() == f"include_dir /more{SETTING}"


@pytest.mark.parametrize("arguments", [("-v",), ("-c", "missing.conf")])
def test_server_without_a_readable_file_starts_as_it_would_have(tmp_path, arguments):
    assert started_with(tmp_path, *arguments) == list(arguments)


def test_setting_stays_with_a_service_that_does_not_fail_over():
    cluster = Cluster()
    spec = make_spec(image="eclipse-mosquitto:2", mounts=DATA)
    assert not with_append_only_setting(cluster.state, spec, None).has_append_only_file

    cluster.put(make_spec(image="eclipse-mosquitto:2", mounts=DATA, has_append_only_file=True))
    assert with_append_only_setting(cluster.state, spec, None).has_append_only_file
