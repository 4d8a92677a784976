"""What keys do in `orca top`."""

import pytest

from orca.cli.top.key_handling import (
    Action,
    ConfirmMode,
    InputMode,
    NormalMode,
    Open,
    PagerMode,
    Quit,
    Run,
    ScreenState,
)
from orca.cli.top.panes import Pane
from orca.cli.top.snapshot import TopSnapshot
from orca.model.nodes.facts import NodeAvailability
from tests.unit.orca.cli.top.snapshots import LOOP, WEB, alert, example_news


def press(board: ScreenState, keys: str, news: TopSnapshot | None = None) -> Action | None:
    """Keys by their names, or single characters; the last order."""
    order = None
    for key in keys.split():
        order = board.press(key, news or example_news())
    return order


def test_unhealthy_rows_come_first_and_get_the_cursor() -> None:
    news = example_news()
    assert [row.key for row in ScreenState().sheet(Pane.SERVICES, news).rows][:2] == [WEB, "default/api"]
    assert ScreenState().chosen(Pane.SERVICES, news) == WEB


def test_cursor_stays_with_its_service_when_rows_move() -> None:
    board, news = ScreenState(), example_news()
    press(board, "down")
    assert board.chosen(Pane.SERVICES, news) == "default/api"
    services = news.services or ()
    turned = example_news(services=tuple(one for one in services if one.id != WEB))
    assert board.chosen(Pane.SERVICES, turned) == "default/api"
    press(board, "G")
    assert board.chosen(Pane.SERVICES, news).startswith("shop/")
    press(board, "g")
    assert board.chosen(Pane.SERVICES, news) == WEB


@pytest.mark.parametrize(
    ("key", "words"),
    [("r", ("restart", "web", "--detach")), ("x", ("stop", "web", "--detach"))],
)
def test_destructive_action_requires_y_to_confirm(key: str, words: tuple[str, ...]) -> None:
    board = ScreenState()
    assert press(board, key) is None
    assert isinstance(board.mode, ConfirmMode)
    assert "web" in board.mode.question
    assert press(board, "enter") is None, "typing on without reading changes nothing"
    assert isinstance(board.mode, NormalMode)
    assert press(board, f"{key} y") == Run(words)


def test_typed_replica_count_is_submitted_with_enter() -> None:
    board = ScreenState()
    press(board, "s 5 x 0 backspace")
    assert board.mode == InputMode(text="5", service="web", replicas=2)
    assert press(board, "enter") == Run(("scale", "web=5", "--detach"))
    assert press(board, "s enter") is None, "nothing typed is nothing asked for"
    assert press(board, "s 2 enter") is None, "it has two"
    assert press(board, "s 9 escape") is None


def test_stopped_service_is_started_by_the_key_that_stops() -> None:
    board, news = ScreenState(), example_news()
    services = tuple(one if one.id != WEB else _stopped(one) for one in news.services or ())
    press(board, "/ w e b enter", example_news(services=services))
    assert press(board, "x y", example_news(services=services)) == Run(("start", "web", "--detach"))


def _stopped(service: object) -> object:
    import msgspec

    assert isinstance(service, msgspec.Struct)
    return msgspec.structs.replace(service, is_stopped=True)


def test_node_is_drained_and_reactivated() -> None:
    import msgspec

    board, news = ScreenState(), example_news()
    assert press(board, "2 down x y") == Run(("drain", "alpha", "--detach"))
    drained = msgspec.structs.replace(news.nodes[0], availability=NodeAvailability.DRAINING)
    assert press(board, "x y", example_news(nodes=(drained,))) == Run(("undrain", "alpha"))
    assert press(board, "up x y") is None
    assert board.notice[0] == "", "y is a key like any other here"


def test_alert_is_explained_acknowledged_and_links_to_service_logs() -> None:
    board, news = ScreenState(), example_news()
    assert press(board, "3 a y") == Run(("alerts", "ack", LOOP))
    assert press(board, "d") == Open((("alerts", "show", LOOP),))
    board.fill_pager(["one", "two"])
    assert isinstance(board.mode, PagerMode)
    assert board.mode.lines == ("one", "two")
    press(board, "escape l")
    assert board.focus is Pane.LOGS
    assert board.wants_logs_of(news) == WEB
    board.fill_pager(["too late"])
    assert isinstance(board.mode, NormalMode)


def test_events_filter_by_service_and_escape_shows_all() -> None:
    board, news = ScreenState(), example_news()
    press(board, "e")
    assert [row.key.split()[1] for row in board.sheet(Pane.EVENTS, news).rows] == ["1", "3"]
    press(board, "escape")
    assert len(board.sheet(Pane.EVENTS, news).rows) == 3


def test_filter_holds_while_it_is_typed_and_enter_keeps_it() -> None:
    board, news = ScreenState(), example_news()
    press(board, "/ A P")
    assert [row.key for row in board.sheet(Pane.SERVICES, news).rows] == ["default/api"]
    press(board, "enter tab s-tab")
    assert len(board.sheet(Pane.SERVICES, news).rows) == 1
    press(board, "escape")
    assert len(board.sheet(Pane.SERVICES, news).rows) == 3


def test_stream_is_followed_until_the_user_scrolls_back() -> None:
    board = ScreenState()
    longer = example_news(events=(*example_news().events, *example_news(events=()).events))
    press(board, "4")
    assert board.chosen(Pane.EVENTS, longer).endswith(" 3")
    press(board, "up")
    assert board.chosen(Pane.EVENTS, longer).endswith(" 2")
    press(board, "G")
    assert board.place(Pane.EVENTS, board.sheet(Pane.EVENTS, longer).rows) == 2


def test_alerts_pane_gets_focus_until_the_user_picks_one() -> None:
    board = ScreenState()
    board.select_default_pane(example_news(alerts=()))
    seen = [board.below]
    board.select_default_pane(example_news(alerts=(alert(),)))
    seen.append(board.below)
    press(board, "5")
    board.select_default_pane(example_news())
    assert [*seen, board.below] == [Pane.EVENTS, Pane.ALERTS, Pane.LOGS]


def test_q_and_ctrl_c_leave_and_q_only_closes_what_is_open() -> None:
    board = ScreenState()
    assert press(board, "? q") is None
    assert press(board, "q") == Quit()
    assert press(board, "r c-c") == Quit()
