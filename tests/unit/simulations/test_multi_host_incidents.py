"""The multi-host incidents load, can share a cluster, and name only services and hosts that exist."""

import itertools
import re

from simulations.bench.system.incidents.multi_host.apps import IMAGES
from simulations.bench.system.incidents.multi_host.incidents import INCIDENTS
from tests.unit.simulations.test_incident_definitions import check_services


def test_incidents_load_and_their_service_files_parse():
    assert len({one.name for one in INCIDENTS}) == len(INCIDENTS) == 15
    projects = [project for incident in INCIDENTS for project in incident.projects]
    assert not any(one in other for one, other in itertools.permutations(projects, 2))
    for incident in INCIDENTS:
        for project, services in incident.projects.items():
            check_services(project, services, IMAGES)
        known = {f"{project}/{one['name']}" for project, ones in incident.projects.items() for one in ones}
        assert {incident.roots[0], *incident.traffic} <= {*known, "n1", "n2", "n3"}
        re.compile(incident.proof)
        re.compile(incident.forbidden)
