"""The doctor and an alert warn well before a CA expires."""

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from consensus.state.cluster import ClusterState
from consensus.state.records.access import AuthorityRecord
from node.cluster.pki.ca_expiry import CaEnds, ca_ends
from node.cluster.pki.cluster_ca import AUTHORITY_MS, DAY_MS, encode_key, make_authority
from node.monitoring.doctor.ca_checks import ca_findings
from orca.model.access.roles_and_ca_states import AuthorityState
from orca.model.events import Severity

CREATED_MS = 1_800_000_000_000


def authority(at_ms, state):
    key = encode_key(ec.generate_private_key(ec.SECP256R1()))
    certificate = make_authority("c-1", key, serial=1, at_ms=at_ms).certificate
    return AuthorityRecord(
        fingerprint=str(at_ms), certificate=certificate, sealed_key=b"", key_version=1, created_at_ms=at_ms, state=state
    )


@pytest.mark.parametrize(
    ("days_left", "severities"), [(181, []), (179, [Severity.WARNING]), (29, [Severity.ERROR]), (-1, [Severity.ERROR])]
)
def test_signing_ca_is_reported_from_half_a_year_before_its_end(days_left, severities):
    replaced = authority(CREATED_MS - 400 * DAY_MS, AuthorityState.TRUSTED)
    state = ClusterState(authorities={"old": replaced, "new": authority(CREATED_MS, AuthorityState.SIGNING)})
    findings = list(ca_findings(ca_ends(state), CREATED_MS + AUTHORITY_MS - days_left * DAY_MS))
    assert [finding.severity for finding in findings] == severities
    assert all("`orca ca rotate`" in finding.mend for finding in findings)


def test_hint_for_the_ingress_ca_says_that_clients_need_the_new_one():
    (finding,) = ca_findings(CaEnds(cluster_ms=None, ingress_ms=CREATED_MS + DAY_MS), CREATED_MS)
    assert "--ingress" in finding.mend
    assert "clients" in finding.mend
