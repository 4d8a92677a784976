"""The deploy history checker detects lost, overwritten and duplicated deploys."""

import pytest

from tests.support.deploy_history import Deploy, faults

DEPLOYS = (Deploy("one", 1), Deploy("two", 2), Deploy("perhaps"))
KEPT = {1: "", 2: "two"}


@pytest.mark.parametrize(
    ("history", "found"),
    [
        (KEPT, []),
        ({**KEPT, 3: "perhaps"}, []),
        ({1: ""}, ["n1 has lost revision 2, 'two'"]),
        ({1: "", 2: "perhaps"}, ["n1 has lost revision 2, 'two'"]),
        ({**KEPT, 3: "two"}, ["n1 has revision 3, which nobody deployed"]),
        ({**KEPT, 3: "perhaps", 4: "perhaps"}, ["n1 has revision 4, which nobody deployed"]),
    ],
)
def test_checker_detects_lost_overwritten_or_duplicated_deploys(history: dict[int, str], found: list[str]) -> None:
    assert list(faults(DEPLOYS, {"n1": history})) == found


def test_indeterminate_deploy_must_be_on_all_nodes_or_none() -> None:
    assert list(faults(DEPLOYS, {"n1": KEPT, "n2": {**KEPT, 3: "perhaps"}})) == ["n2 has another history than n1"]
