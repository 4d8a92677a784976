"""What `orca top` draws."""

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st

from orca.cli.output.console import unpainted
from orca.cli.output.text_layout import width_of
from orca.cli.top.key_handling import ScreenState
from orca.cli.top.screen_renderer import draw
from orca.cli.top.snapshot import TopSnapshot, newest, trends_of
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.monitoring.timeseries import SeriesPoint, SeriesReply, SeriesView
from orca.model.spec.gpu import GpuFacts
from orca.model.units import Bytes
from tests.support.orca.commands.views import NODE, NOW_MS, OBSERVATION
from tests.unit.orca.cli.top.snapshots import WEB, example_news, said

KEYS = ["up", "down", "tab", "enter", "escape", "G", "g", *"12345/letsrxad?y9w"]


def screen(board: ScreenState, news: TopSnapshot, now_s: float = 101.0) -> str:
    return "\n".join(unpainted(line).rstrip() for line in draw(board, news, now_s))


def test_whole_screen_of_eighty_by_twenty_four() -> None:
    board = ScreenState()
    board.select_default_pane(example_news())
    assert screen(board, example_news()) == SMALL.strip("\n")


SMALL = """
 orca  1 alert · 3 services, 1 unhealthy · 1 of 2 nodes · leader alpha     alpha
─ 1 services ─────────────────────────────────────────────────────────────── 3 ─
  SERVICE        READY  STATE        CPU               MEMORY  REQ/S
▸ web              1/2  degraded    0.50           █              20           █
  api              1/1  healthy
  shop/a-job-w…    0/1  completed
─ 2 nodes   3 alerts (1)   4 events   5 logs ─────────────────────────────── 1 ─
  ALERT       SUBJECT    FOR  SUMMARY
▸ crash-loop  web      1m30s  web was restarted 4 times













 ! web.2 backoff: exit code 1, retrying in 4s
 d why  l logs  e events  s scale  r restart  x stop  / filter   ? help  q quit
"""


@settings(deadline=None)
@given(
    rows=st.integers(1, 60),
    columns=st.integers(1, 220),
    keys=st.lists(st.sampled_from(KEYS), max_size=12),
    is_empty=st.booleans(),
)
def test_every_line_of_every_size_is_exactly_as_wide_as_the_screen(
    rows: int, columns: int, keys: list[str], *, is_empty: bool
) -> None:
    news = TopSnapshot() if is_empty else example_news(lines=(said("größe 漢字 \x1b[31m" * 9),), logs_of=WEB)
    board = ScreenState()
    board.rows, board.columns = rows, columns
    for key in keys:
        board.press(key, news)
        board.select_default_pane(news)
        lines = draw(board, news, 500.0)
        assert len(lines) == rows
        assert {width_of(unpainted(line)) for line in lines} == {columns}


def test_stale_data_and_lost_nodes_are_marked() -> None:
    assert screen(ScreenState(), example_news()).splitlines()[0].endswith("alpha")
    assert screen(ScreenState(), example_news(), 130.0).splitlines()[0].endswith("alpha, 30s ago")
    assert "nobody answers" in screen(ScreenState(), example_news(problem="nobody answers"))
    board, moved = ScreenState(), example_news(moved="beta does not answer; looking at alpha now")
    assert "looking at alpha now" in screen(board, moved)
    board.press("down", moved)
    assert "looking at alpha now" not in screen(board, moved), "it was read"


def test_large_screen_shows_all_panes_side_by_side() -> None:
    board = ScreenState()
    board.rows, board.columns = 40, 170
    text = screen(board, example_news())
    assert all(f"{number} {name}" in text for number, name in enumerate(("services", "nodes", "alerts", "events"), 1))
    assert "web was restarted 4 times" in text
    assert "beta" in text


def test_gpus_have_a_pane_where_there_are_any() -> None:
    board, news = ScreenState(), example_news()
    board.press("6", news)
    assert "gpus" not in screen(board, news)
    gpu = GpuFacts(id="GPU-1", model="NVIDIA A100", memory_bytes=Bytes(80 * 2**30))
    node = msgspec.structs.replace(news.nodes[0], facts=msgspec.structs.replace(news.nodes[0].facts, gpus=(gpu, gpu)))
    trends = {(NODE, "gpu_busy_share"): (0.5,) * 20, (NODE, "gpu_celsius"): (71.0,) * 20}
    news = example_news(nodes=(node,), trends=trends)
    board.press("6", news)
    assert "alpha  2 × A100   50%  ▅▅▅▅▅▅▅▅▅▅" in screen(board, news)
    assert "71°C" in screen(board, news)


def test_replica_metrics_are_summed_and_latency_uses_the_maximum() -> None:
    last = NOW_MS // 1000 // 5 * 5

    def one(figure: str, allocation: str, *values: float) -> SeriesView:
        points = tuple(SeriesPoint(last - 5 * back, value, value) for back, value in enumerate(values))
        return SeriesView(
            figure=figure,
            node=NodeId(allocation),
            service=WEB,
            allocation=AllocationId(allocation),
            slot=0,
            points=points,
        )

    series = (
        one("cpu_milli", "a", 100.0, 50.0),
        one("cpu_milli", "b", 10.0),
        one("latency_p95_s", "a", 0.2),
        one("latency_p95_s", "b", 0.5),
        SeriesView(figure="node_cpu_share", node=NODE, points=(SeriesPoint(last - 20, 0.5, 0.5),)),
    )
    found = trends_of(SeriesReply(observation=OBSERVATION, step_s=5, series=series))
    assert found[WEB, "cpu_milli"][-3:] == (None, 50.0, 110.0)
    assert newest(found[WEB, "latency_p95_s"]) == 0.5
    assert newest(found[NODE, "node_cpu_share"]) is None, "20 seconds ago is not now"
    assert ServiceId("default/api") not in {subject for subject, _ in found}
