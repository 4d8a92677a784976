"""Take each group of apps through Docker Compose, and then through what Orca promises.

The steps of a group build on each other. An app that fails one goes on to the next, so that its row is complete.
`ORCA_APPS="gitea minio"` runs only those apps.
"""

import contextlib
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from tests.support.apps.failover import failover_view, make_owner, wait_for_protection
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.waiting import pause
from tests.system.apps.app import into_groups, load_apps
from tests.system.apps.group import Group

pytestmark = [pytest.mark.apps, pytest.mark.compose]
HISTORY_INTERVAL_S = 10
"""The history keeps one snapshot for each such interval of the last five minutes."""


def selected_groups():
    apps = load_apps()
    names = os.environ.get("ORCA_APPS", "").split() or apps
    return into_groups([apps[name] for name in names])


@pytest.fixture(scope="module", params=selected_groups(), ids=lambda apps: "+".join(app.name for app in apps))
def apps(request):
    for program in ("micromamba", "npm"):
        if not shutil.which(program):
            pytest.skip(f"needs {program}")
    return request.param


@pytest.fixture(scope="module")
def cluster(apps):
    """A new cluster for each group of `apps`."""
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        yield running


@pytest.fixture(scope="module")
def group(apps, cluster):
    return Group(apps, cluster)


@contextlib.contextmanager
def meanwhile(function, *arguments):
    """Call `function` beside the block, since both mostly wait."""
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(function, *arguments)
        yield
        call.result()


def count_losses(trial, step):
    """Record and return the number of acknowledged writes that `step` has lost."""
    acknowledged = len(trial.project.client.acknowledged)
    lost = trial.project.count_lost_writes()
    trial.result.losses[step] = {"acknowledged": acknowledged, "lost": lost}
    return lost


def status_text(cluster):
    """Return the output of `orca status` without its line breaks, which may fall anywhere in a sentence."""
    return " ".join(cluster.orca("status").out.split())


def test_apps_work_under_compose(cluster, group):
    def start(trial):
        reference = trial.reference
        reference.install()
        reference.client.write_some(reference.address)
        assert not reference.client.missing(reference.address)
        # A probe that finds any key would never report a loss.
        assert not reference.client.stored(reference.address, ["never-written"])
        if trial.app.setting:
            reference.apply_setting()

    def measure(trial):
        trial.result.per_s["compose"] = trial.reference.client.measure(trial.reference.address, is_held=False)

    try:
        group.run_step("Compose", start, group.trials)
        group.run_step("speed under Compose", measure, group.trials, is_concurrent=False)
    finally:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda trial: trial.reference.remove(), group.trials))


def test_apps_deploy_with_the_failover_line_alone(cluster, group):
    def deploy(trial):
        trial.project.install()
        trial.project.client.write_some(trial.project.address())
        assert trial.project.count_lost_writes() == 0

    with meanwhile(group.neighbour.deploy), meanwhile(group.control.install):
        group.run_step("deploy", deploy, group.trials)


def test_deploy_has_named_the_setting_that_an_app_needs(cluster, group):
    def check(trial):
        printed = " ".join(trial.project.deploy_output.split())
        assert trial.app.setting in printed

    group.run_step("advice", check, [trial for trial in group.deployed if trial.app.setting])


def test_rehearsed_update_is_applied_and_loses_no_write(cluster, group):
    def update(trial):
        project = trial.project
        assert project.running_version() == trial.app.earlier_version
        project.set_version(trial.app.version)

        with project.client.writing(project.address()):
            project.client.wait_for_writes()
            rehearsed = project.run("orca", "deploy", "--rehearse")
            if rehearsed.code:
                # The step has failed, but the later ones must still test the version that the table names.
                project.orca("deploy")
            project.client.wait_for_writes()

        lost = count_losses(trial, "update")
        rehearsed.good()
        assert project.running_version() == trial.app.version
        assert lost == 0

    # Orca runs one update at a time.
    updated = [trial for trial in group.deployed if trial.app.earlier_version]
    group.run_step("update", update, updated, is_concurrent=False)


def test_power_cut_loses_writes_only_of_listed_apps_and_of_the_control(cluster, group):
    def check(trial):
        lost = count_losses(trial, "power cut")
        if not trial.app.loses:
            assert lost == 0, f"{lost} writes are lost"
        elif not trial.app.loses_by_chance:
            assert lost > 0, "it does not need its setting"
        trial.project.client.write_some(trial.project.address())

    projects = [group.control, *(trial.project for trial in group.deployed)]
    with group.after_power_cut(cluster.hosts[0], projects):
        group.run_step("power cut", check, group.deployed)
        lost_by_control = group.control.client.missing(group.control_address())
        assert lost_by_control, "this power cut could not have shown a loss"
        group.neighbour.check()


def test_switchover_loses_only_files_outside_the_volumes(cluster, group):
    # The power cut has left this host without any project.
    target = cluster.hosts[0]

    def switch_over(trial):
        project = trial.project
        assert wait_for_protection(project) is not target
        with project.client.writing(project.address(cluster.hosts[1])):
            project.client.wait_for_writes()
            project.orca("switchover", f"{project.name}/", "--to", target.name)
            assert wait_for_protection(project) is target
            project.client.wait_for_writes()

        # An app saves its memory when it is stopped, and the files outside its volumes move with it.
        lost = count_losses(trial, "switchover")
        assert not lost, f"{lost} writes are lost"

    # The next step needs the control beside the apps.
    with meanwhile(make_owner, group.control, target):
        group.run_step("switchover", switch_over, group.deployed)


def test_status_reports_data_outside_the_volumes_only_for_listed_apps(cluster, group):
    def is_reported(project):
        gaps = failover_view(project)["protection"]["gaps"]
        return any(gap["kind"] == "stray-data" for gap in gaps)

    def check(trial):
        if trial.app.loses == "files":
            wait_for(lambda: is_reported(trial.project), f"the files of {trial.app.title} are reported")
            assert f"{trial.app.service} has files outside its volumes" in status_text(cluster)
        else:
            assert not is_reported(trial.project), cluster.orca("status")

    # Silence means nothing until the apps' host has searched its containers. The control's file shows that it has.
    control = group.control
    assert wait_for_protection(control) is cluster.hosts[0]
    control.client.write_some(group.control_address())
    control.orca("exec", f"control/{control.app.service}", "--", "sh", "-c", "echo order >/srv/order")
    wait_for(lambda: is_reported(control), "the control's file is reported")
    assert "outside its volumes (/srv/order)" in status_text(cluster)

    group.run_step("status", check, group.deployed)


def test_power_cut_loses_no_write_with_the_setting(cluster, group):
    def check(trial):
        assert count_losses(trial, "power cut with the setting") == 0

    trials = [trial for trial in group.deployed if trial.app.setting]
    group.run_step("setting", lambda trial: trial.project.apply_setting(), trials)
    if trials:
        with group.after_power_cut(cluster.hosts[0], [trial.project for trial in trials]):
            group.run_step("power cut with the setting", check, trials)


def test_restore_returns_to_the_writes_of_an_earlier_time(cluster, group):
    def restore(trial):
        project = trial.project
        wait_for_protection(project)
        project.client.write_some(project.address())
        pause(HISTORY_INTERVAL_S + 1)
        chosen_time = datetime.now(UTC)
        later = project.client.write_some(project.address())

        project.orca("restore", project.name, "--at", chosen_time.isoformat(), "--yes")

        project.client.forget(later)
        assert count_losses(trial, "restore") == 0
        assert not project.client.stored(project.address(), later)

    group.run_step("restore", restore, group.deployed)


def test_preview_has_the_data_and_keeps_its_writes_to_itself(cluster, group):
    def preview(trial):
        project = trial.project
        project.client.write_some(project.address())
        with project.preview() as address:
            assert not project.client.missing(address)
            in_preview = project.client.write_some(address)
            project.client.forget(in_preview)

        assert not project.client.stored(project.address(), in_preview)
        assert count_losses(trial, "preview") == 0

    group.run_step("preview", preview, group.deployed)


def test_apps_serve_clients_at_full_speed_without_an_error(cluster, group):
    def measure(trial):
        # Under Compose too, the client talks to the host that runs the app.
        owner = wait_for_protection(trial.project)
        trial.result.per_s["orca"] = trial.project.client.measure(trial.project.address(owner), is_held=True)

    group.run_step("speed under Orca", measure, group.deployed, is_concurrent=False)
    group.neighbour.check()
