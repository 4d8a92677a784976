"""Check that a majority accepts writes during a fault, by counting elections and attempts instead of seconds.

`simulations/scenarios/raft.py` bounds the recovery time itself, in virtual time.
"""

import contextlib
import itertools

from tests.support.local_cluster import CHANGED, SETTLE_S
from tests.support.waiting import until

ELECTIONS_MAX = 5
"""Per fault. One is the rule; the rest allows for split votes and for processes that get no CPU."""
FAILURES_MAX = 1
"""Per write, under one leader. A request may be sent on a connection that the previous fault broke."""
_numbers = itertools.count()


def agreed_leadership(nodes):
    """Return the term and leader on which all `nodes` agree, if the leader is one of them."""
    views = {quorum and (quorum["term"], quorum["leader"]) for quorum in (node.quorum() for node in nodes)}
    view = views.pop() if len(views) == 1 else None
    return view if view and view[1] in {node.id for node in nodes} else None


def wait_leadership(nodes):
    return until(lambda: agreed_leadership(nodes), f"{[node.name for node in nodes]} agree on a leader", SETTLE_S)


def assert_writable(majority, term_before):
    """Assert that each node of `majority` acknowledges a write. `term_before` is the term before the fault."""
    for node in majority:
        value, failures = f"w{next(_numbers)}", []
        while True:
            leadership = term, _ = wait_leadership(majority)
            assert term - term_before <= ELECTIONS_MAX, f"terms {term_before} to {term} passed without a write"
            outcome = "no response"
            with contextlib.suppress(OSError):
                reply = node.write("availability", value, request_id=f"availability-{value}")
                if reply.status in CHANGED:
                    break
                outcome = reply.text
            failures.append((leadership, outcome))
            in_this_term = [one for one in failures if one[0] == leadership]
            is_stable = agreed_leadership(majority) == leadership
            assert not is_stable or len(in_this_term) <= FAILURES_MAX, f"{node.name} rejects writes: {failures}"
