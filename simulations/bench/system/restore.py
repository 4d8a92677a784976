"""Measure a restore and a copy from a snapshot, beside restic: `python -m simulations.bench restore`.

Three hosts keep their data on this machine's disk. Isso fails over, with files of 1 MB beside its database. Each round
deletes all of those, and brings them back.
"""

import argparse
import statistics
import subprocess
import time

from simulations.bench.report import Measurement, print_progress, show
from tests.support.apps.failover import SETTING, set_failover, wait_for_protection
from tests.support.apps.images import push_app_images
from tests.support.apps.restores import restore_status
from tests.support.apps.sites import Comments
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker

BENCH = "restore"
ROUNDS = 3
DEPLOYS = 7
FILL = "mkdir -p /db/filler; cd /db/filler; head -c {megabytes}000000 /dev/urandom | split -a 5 -b 1000000"
WITHOUT_HISTORY = "x-orca: { failover: true, history: false }"


def count_files(site):
    return int(site.execute("isso", "ls /db/filler | wc -l"))


def confirm_writes(site):
    wait_for(lambda: site.write(site.host, "A comment")[1], f"{site.name} takes writes")


def seconds_until(began, is_done):
    while not is_done():
        assert time.monotonic() - began < 600, "it did not finish"
        time.sleep(0.05)
    return time.monotonic() - began


def restore_s(site, megabytes):
    """Return the time from the command until the services are free to start, and until Isso takes a write."""
    at = time.time() + 11  # the last snapshot of each ten seconds stays
    time.sleep(12)
    site.execute("isso", "rm /db/filler/*")
    confirm_writes(site)
    began = time.monotonic()
    site.shell(f"orca restore {site.name} --at {at:.0f} --yes --detach").good()
    restored_s = seconds_until(began, lambda: restore_status(site)["phase"] == "done")
    served_s = seconds_until(began, lambda: site.write(site.host, "A comment")[1])
    assert count_files(site) == megabytes
    return restored_s, served_s


def copy_s(site, megabytes, name):
    """Return the time from the command until the copy's services are free to start."""
    began, path = time.monotonic(), f"/v1/projects/{name}/restore"
    site.shell(f"orca deploy -p {name} --data-from {site.name} --detach").good()
    took_s = seconds_until(began, lambda: site.host.get(path)["restore"]["phase"] == "done")
    (replica,) = site.cluster.ready_replicas(f"{name}/isso")
    assert len(replica.host.docker("exec", replica.container["Id"], "ls", "/db/filler").split()) == megabytes
    site.shell(f"orca down {name} --volumes --yes").good()
    return took_s


def deploy_s(site, setting):
    """Return the median time of a deploy that changes only a route, just after a write that no snapshot has yet."""
    set_failover(site, setting)
    site.shell("orca deploy --yes").good()
    times = []
    for number in range(DEPLOYS):
        site.edit(".env", "DOMAIN=.*", f"DOMAIN={number}.{site.domain}")
        site.execute("isso", f"echo {number} >/db/changed")
        began = time.monotonic()
        site.shell("orca deploy --detach --yes").good()
        times.append(time.monotonic() - began)
    site.edit(".env", "DOMAIN=.*", f"DOMAIN={site.domain}")
    site.shell("orca deploy --yes").good()
    return statistics.median(times)


def restic_restore_s(owner):
    """Restore the same files with restic alone, from a repository on the same disk, and flush them as Orca must."""
    files = f"{owner.pool_file.with_name('mnt')}/comments-*/live/*/filler"
    restic = "RESTIC_PASSWORD=bench restic --no-cache --quiet --repo /srv/restic"
    owner.run("sh", "-ec", f"{restic} init; {restic} backup {files}; sync").good()
    began = time.monotonic()
    owner.run("sh", "-ec", f"{restic} restore latest --target /srv/restored; sync -f /srv/restored").good()
    took_s = time.monotonic() - began
    owner.run("rm", "-r", "/srv/restic", "/srv/restored").good()
    return took_s


def main(megabytes):
    with running_cluster([current_docker()] * 3, has_registry=True, is_on_disk=True, has_workstation=False) as cluster:
        push_app_images(cluster.registry)
        site = Comments(cluster, cluster.hosts[0])
        set_failover(site)
        site.install()
        owner = wait_for_protection(site)
        site.execute("isso", FILL.format(megabytes=megabytes))
        confirm_writes(site)
        restic_s = restic_restore_s(owner)
        wait_for_protection(site)
        subprocess.run(["sync"], check=True)
        restores = [restore_s(site, megabytes) for _ in range(ROUNDS)]
        copies = [copy_s(site, megabytes, f"copy{number}") for number in range(ROUNDS)]
        deploys = [deploy_s(site, setting) for setting in (SETTING, WITHOUT_HISTORY)]
    print_progress(f"restores: {restores}, copies: {copies}, deploys with and without history: {deploys}")
    restored_s, served_s = (statistics.median(column) for column in zip(*restores, strict=True))
    common = {"bench": BENCH, "unit": "s", "is_goal_of_ratio": False}
    beside = {"limit": restic_s, "limit_name": "restic restore"}
    show(
        [
            Measurement(what=f"restore {megabytes} MB from a snapshot", result=restored_s, goal=5, **beside, **common),
            Measurement(what="the same, until Isso takes writes", result=served_s, **common),
            Measurement(what="copy them for a preview", result=statistics.median(copies), goal=5, **beside, **common),
            Measurement(what="added to a deploy by its snapshot", result=deploys[0] - deploys[1], goal=0.5, **common),
        ]
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=2000)
    main(parser.parse_args().megabytes)
