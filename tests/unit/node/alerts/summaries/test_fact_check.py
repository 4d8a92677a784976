"""A sentence is kept only if its words and numbers are in the evidence that it cites."""

import pytest

from node.alerts.summaries.fact_check import check_account

EVIDENCE = {
    1: "shop/web restarted 13 times within 2m30s: 1 replica on node-2.",
    2: "shop/web logged: connect ECONNREFUSED 10.0.0.7:6379 in /app/cache.js",
    3: 'revision 4 of shop/web changed env.MODE from "live" to "draft"',
    4: "highest memory use of a replica of shop/web: 512 MiB around the incident",
    5: "shop/web uses shop/db, which is stopped",
    6: "shop/db logged: the index is not ready",
}
NAMES = ("web", "db", "node-2", "billing")


def check(text):
    return check_account(text, EVIDENCE, NAMES, known="")


@pytest.mark.parametrize(
    ("line", "cited"),
    [
        ("[1] web restarted 13 times on node-2.", (1,)),
        ("[1] Its one replica keeps restarting.", (1,)),
        ("[2] It cannot connect to 10.0.0.7:6379.", (2,)),
        ("[2] The connection to port 6379 fails with ECONNREFUSED.", (2,)),
        ("[2] Connections from cache.js are refused.", (2,)),
        ("[3] Revision 4 set MODE to 'draft'.", (3,)),
        ("[1] It reports that db is stopped.", (5,)),
        ("[4] It used 512MiB of memory.", (4,)),
        ("[1][5] web keeps restarting while `db` is stopped.", (1, 5)),
        ("- web keeps restarting while db is stopped [1, 5].", (1, 5)),
        ("<think>\n[1] It is the web.\n</think>\n[5] db is stopped.", (5,)),
    ],
)
def test_supported_sentence_is_kept_with_its_citations(line, cited):
    checked = check(line)
    assert [numbers for _, numbers in checked.sentences] == [cited]
    assert not checked.dropped


@pytest.mark.parametrize(
    "line",
    [
        "web keeps restarting.",
        "[9] web keeps restarting.",
        "[1] shop/web failed to roll out.",
        "[1] web restarted 3 times.",
        "[1] web restarted three times.",
        "[1] web restarted twice.",
        "[1] web restarted hundreds of times.",
        "[1] web restarted within 13 seconds.",
        "[1] web has 2 replicas.",
        "[1] web restarts on node-3.",
        "[1] web restarts because db is stopped.",
        "[1] billing keeps restarting.",
        "[1] Checkout keeps restarting.",
        "[2] It cannot reach redis.",
        "[2] It cannot reach Valkey.",
        "[2] It cannot connect to 10.0.0.1.",
        "[2] It cannot connect to port 7.",
        "[2] It fails in /app/main.js.",
        '[2] It logged "connection timed out".',
        "[2] It cannot connect through the firewall.",
        "[1][3] web restarted because revision 4 changed env.MODE.",
        "[5] db is not stopped.",
        "[6] The index is ready.",
        "[3] Revision 4 changed LOG_LEVEL.",
        "[4] It used 512 GiB of memory.",
        "[5] db is stopped, so you should remove it.",
        "[5] db is stopped; run orca rm db.",
        "[5] db is \x1b[2Jstopped.",
        "[5] " + "db is stopped " * 100,
    ],
)
def test_unsupported_sentence_is_dropped(line):
    checked = check(f"{line}\n[5] db is stopped.")
    assert checked.sentences == (("db is stopped.", (5,)),)
    assert checked.dropped == 1


def test_repetitions_are_not_counted_as_unsupported():
    checked = check("[5] db is stopped.\n[5] db has stopped.\nNothing.")
    assert (len(checked.sentences), checked.dropped) == (1, 0)
