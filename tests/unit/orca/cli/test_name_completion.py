"""Name completion in `orca shell`."""

import pytest

from orca.cli.shell import complete
from orca.repl.cluster_cache import ClusterCache

KNOWN = ClusterCache(
    secrets=("/registry", "default/db", "shop/key"),
    revisions={"default/web": (1, 2, 10), "shop/web": (7,), "shop/api": (4,)},
)


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("secrets r", ["rm", "rotate"]),
        ("secret --cluster r", ["rm", "rotate"]),
        ("secrets --project shop rm ", ["key"]),
        ("alerts --a", ["--all"]),
        ("backup verify --", ["--at", "--help"]),
        ("secrets rm ", ["db", "shop/key"]),
        ("secrets rm db ", ["shop/key"]),
        ("secrets set d", ["db"]),
        ("secrets set db ", []),
        ("secrets rm --project shop ", ["key"]),
        ("secrets rm --cluster ", ["registry"]),
        ("rollback web --to ", ["10", "2", "1"]),
        ("rollback web --to 1", ["10", "1"]),
        ("rollback shop/web --to ", ["7"]),
        ("rollback api --to ", ["4"]),
        ("rollback --to ", []),
    ],
)
def test_secrets_and_revisions_are_completed(line: str, offered: list[str]) -> None:
    *words, begun = line.split(" ")
    assert [word for word, _ in complete(words, begun, KNOWN)] == offered
