"""Background requests: pending at first, then cached, and retried after a failure."""

from node.alerts.local_model.background import QUEUED_MAX, RETRY_S, BackgroundCompletions
from node.alerts.local_model.messages import Completion
from tests.support.node.api.fake_model import FakeModel

REQUEST = Completion(prefix="", prompt="x", grammar="", tokens_max=1)


async def test_result_is_computed_once_and_a_failure_is_retried_later(nursery, mock_clock):
    model = FakeModel()
    completions = BackgroundCompletions(model)
    assert completions.result("a", REQUEST).problem == "no model is installed"
    model.reason, model.ratings = "", {"x": 2.0}
    assert completions.result("a", REQUEST).is_pending
    model.reason = "it crashed"
    nursery.start_soon(completions.run)
    await completions.done.wait(0)
    model.reason = ""
    assert completions.result("a", REQUEST).problem == "it crashed"
    mock_clock.jump(RETRY_S)
    assert completions.result("a", REQUEST).is_pending
    await completions.done.wait(1)
    assert [completions.result("a", REQUEST).log_odds for _ in range(2)] == [2.0] * 2
    assert len(model.asked) == 1


async def test_queue_is_bounded():
    model = FakeModel()
    model.reason = ""
    completions = BackgroundCompletions(model)
    assert sum(completions.result(number, REQUEST).is_pending for number in range(100)) == QUEUED_MAX
