"""Golden transcripts of the messages between several Raft nodes.

After a change that is meant, `python -m tests.unit.consensus.transcripts` regenerates them; review the diff.
"""

from pathlib import Path

import pytest

from tests.unit.consensus.transcripts.runner import play

TRANSCRIPTS = sorted(Path(__file__).parent.glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_node_messages_match_the_transcript(path: Path) -> None:
    expected, said = play(path)
    assert said == expected


def test_transcripts_exist() -> None:
    assert len(TRANSCRIPTS) >= 10
