"""How tests are shared out among workers: by file, with the longest first so that the workers finish together."""

SHARED_CLUSTERS = ("tests/system/discovery/", "tests/system/network/")
"""Directories whose files use one cluster, and so go to one worker."""
LONGEST_FIRST = (
    "tests/unit/consensus/state/test_apply_properties.py",
    "tests/unit/simulations/test_node_mutations.py",
    "tests/unit/project/test_constraints.py",
    "tests/unit/simulations/test_services_chaos.py",
    "tests/unit/simulations/test_volumes_chaos.py",
    "tests/process/daemon/test_backup_repository.py",
    "tests/process/node/app_data/postgres/test_members.py",
    "tests/process/daemon/test_image_pinning.py",
    "tests/process/node/app_data/backups/test_wal_archive.py",
    "tests/process/cluster/test_quorum.py",
    "tests/process/daemon/test_builds.py",
    "tests/process/daemon/test_compose_volumes.py",
    "tests/process/cluster/test_external_serf.py",
    "tests/process/gossip/live/test_mixed.py",
    "tests/process/daemon/test_compose_lifecycle.py",
    "tests/process/daemon/test_diagnosis.py",
    "tests/process/daemon/test_push.py",
    "tests/process/gossip/live/test_churn.py",
    "tests/process/daemon/test_storage.py",
    "tests/process/orca/cli/test_demo.py",
    "tests/process/daemon/test_wasm_guest_failures.py",
    "tests/process/node/runtime/test_docker_features.py",
    "tests/process/daemon/test_workload_failures.py",
    "tests/process/daemon/test_volume_backups.py",
    "tests/process/daemon/test_wheel.py",
    "tests/system/updates/test_power_cuts.py",
    "tests/system/test_tutorial.py",
    "tests/system/updates/test_trials.py",
    "tests/system/test_reference_apps.py",
    "tests/system/test_upgrade.py",
    "tests/system/test_upgrade_from_last_release.py",
    "tests/system/network/",
    "tests/system/test_singletons.py",
    "tests/system/test_guestbook.py",
    "tests/system/test_volume_faults.py",
    "tests/system/test_incidents.py",
    "tests/system/test_postgres.py",
    "tests/system/test_databases.py",
    "tests/system/updates/test_one_server.py",
    "tests/system/test_public_address.py",
    "tests/system/discovery/",
    "tests/system/dashboard/test_browser.py",
    "tests/system/test_systemd.py",
    "tests/system/test_tunnels.py",
    "tests/system/test_upgrade_in_place.py",
    "tests/system/test_compose_adoption.py",
)
"""From the slowest files that a run prints. Files that mostly wait alternate with those that need CPU time."""


def work_unit(nodeid):
    """Return the file or directory whose tests run in order on one worker."""
    return next((one for one in SHARED_CLUSTERS if nodeid.startswith(one)), nodeid.partition("::")[0])


def rank(nodeid):
    unit = work_unit(nodeid)
    return LONGEST_FIRST.index(unit) if unit in LONGEST_FIRST else len(LONGEST_FIRST)
