"""Stories of several nodes, each told whole: who says what to whom, and what comes of it.

After a change that is meant, `python -m tests.unit.consensus.transcripts` writes them anew; read the difference.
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
