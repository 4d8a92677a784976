"""`orca nodes add --witness` returns once the witness votes."""

from types import SimpleNamespace

import pytest

from orca.cli.servers import witness_vote
from orca.errors import NotAvailableError
from orca.model.nodes.quorum import QuorumMember, QuorumReply, QuorumRole
from orca.model.observation import Observation


def quorum(roles, wanted=3):
    """The last of `roles` is that of the witness."""
    *servers, witness = map(QuorumRole, roles.split())
    members = [QuorumMember(id=f"n-{number}", name=f"n{number}", role=role) for number, role in enumerate(servers)]
    return QuorumReply(
        observation=Observation(observer="n-0", at_ms=0, state_revision=1),
        term=1,
        epoch=0,
        leader="n-0",
        commit_index=1,
        applied_index=1,
        wanted=wanted,
        voters_alive=1 + roles.count("voter"),
        has_quorum=True,
        members=(*members, QuorumMember(id="n-tiny", name="tiny", role=witness)),
    )


@pytest.fixture
def pauses(monkeypatch):
    taken = []
    monkeypatch.setattr(witness_vote, "time", SimpleNamespace(monotonic=lambda: sum(taken), sleep=taken.append))
    return taken


def test_wait_ends_when_the_witness_and_the_second_server_vote(pauses):
    steps = ("leader none none", "leader learner learner", "leader learner voter", "leader voter voter")
    replies = map(quorum, steps)
    assert witness_vote.wait_for_vote(lambda: next(replies), "n-tiny", "tiny") == ""
    assert len(pauses) == 3


@pytest.mark.parametrize(
    ("reply", "reason"),
    [(quorum("leader none", wanted=1), "add a second server"), (quorum("leader voter voter none"), "3 other nodes do")],
)
@pytest.mark.usefixtures("pauses")
def test_witness_whose_vote_is_not_needed_yet_is_no_error(reply, reason):
    assert reason in witness_vote.wait_for_vote(lambda: reply, "n-tiny", "tiny")


@pytest.mark.parametrize(
    ("reply", "hint", "waited_s"),
    [
        (quorum("leader none none", wanted=1), "able to connect", 15),
        (quorum("leader voter learner"), "see `orca quorum`", 180),
    ],
)
def test_witness_that_gets_no_vote_is_an_error(pauses, reply, hint, waited_s):
    with pytest.raises(NotAvailableError, match="tiny has joined, but does not vote") as caught:
        witness_vote.wait_for_vote(lambda: reply, "n-tiny", "tiny")
    assert hint in caught.value.hint
    assert sum(pauses) == pytest.approx(waited_s, abs=1)
