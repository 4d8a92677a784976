"""Time series in a real store: persistence, reads, retention and size limits."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from node.monitoring.timeseries.aggregation import Minute, Point, Recorder
from node.monitoring.timeseries.reader import SeriesReader
from node.monitoring.timeseries.store import MEANS_KEPT_S, SECONDS_KEPT_S, SeriesStore
from node.monitoring.timeseries.thresholds import OpenCase
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.model.events import Severity

START_S = 1_700_000_040 // 60 * 60


@pytest.fixture
def environment(tmp_path: Path) -> Iterator[Environment]:
    with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as opened:
        yield opened


def minute(start_s: int, value: float = 1.0, count: int = 1) -> Minute:
    recorder = Recorder()
    for second in range(60):
        recorder.record(start_s + second, {f"x copy s {number} a": value for number in range(count)})
    found = recorder.minute()
    assert found is not None
    return found


def count(environment: Environment, database: Database) -> int:
    return environment.read(lambda view: view.count(database))


def read(store: SeriesStore, since_s: int, until_s: int, *, by_seconds: bool) -> list[Point]:
    return store.read(since_s, until_s, lambda _: True, by_seconds=by_seconds).get("x copy s 0 a", [])


def test_second_samples_expire_after_ten_minutes_and_means_after_seven_days(environment: Environment) -> None:
    store = SeriesStore(environment)
    for number in range(15):
        assert store.write(minute(START_S + number * 60, float(number)))
    assert count(environment, Database.SERIES_SECONDS) == SECONDS_KEPT_S // 60
    last = read(store, START_S, START_S + 900, by_seconds=True)
    assert (len(last), last[0]) == (SECONDS_KEPT_S, Point(START_S + 300, 5.0, 5.0))
    assert read(store, START_S, START_S + 900, by_seconds=False)[:2] == [
        Point(START_S, 0.0, 0.0),
        Point(START_S + 60, 1.0, 1.0),
    ]
    store.write(minute(START_S + MEANS_KEPT_S))
    kept = read(store, 0, START_S + MEANS_KEPT_S + 60, by_seconds=False)
    assert kept[0].at_s == START_S + 60


def test_store_stays_below_its_size_limit(environment: Environment) -> None:
    bytes_max = 2 * 2**20
    store = SeriesStore(environment, bytes_max=bytes_max)
    for number in range(300):
        store.write(minute(START_S + number * 60, float(number), count=100 if number % 2 else 1))
    used = environment.read(lambda view: view.used_bytes(Database.SERIES_SECONDS, Database.SERIES_MEANS))
    assert used <= bytes_max + 2**20
    assert read(store, 0, START_S + 300 * 60, by_seconds=False)[-1] == Point(START_S + 299 * 60, 299.0, 299.0)


def test_nearly_full_store_accepts_no_metrics(environment: Environment) -> None:
    environment.limit_bytes = environment.usage().used_bytes
    assert not SeriesStore(environment).write(minute(START_S))
    assert count(environment, Database.SERIES_SECONDS) == 0


def test_future_dated_samples_are_dropped(environment: Environment) -> None:
    store = SeriesStore(environment)
    store.write(minute(START_S + 10**9))
    store.write(minute(START_S))
    assert count(environment, Database.SERIES_SECONDS) == 1


def test_open_alerts_are_persisted(environment: Environment) -> None:
    store = SeriesStore(environment)
    assert store.load_open() == ()
    cases = (OpenCase(figure="x", subject="node", severity=Severity.ERROR),)
    store.save_open(cases)
    assert SeriesStore(environment).load_open() == cases


async def test_current_minute_is_read_with_stored_ones(environment: Environment) -> None:
    store, recorder = SeriesStore(environment), Recorder()
    await trio.to_thread.run_sync(store.write, minute(START_S, 1.0))
    for second in range(60, 71):
        recorder.record(START_S + second, {"x copy s 0 a": 3.0, "y node": 5.0})
    history = SeriesReader(recorder, store)
    now_s = START_S + 70
    step_s, found = await history.read(now_s - 15, now_s + 1, lambda _: True, now_s=now_s, points_max=100)
    assert step_s == 1
    assert [one.mean for one in found["x copy s 0 a"]] == [1.0] * 5 + [3.0] * 11
    step_s, found = await history.read(
        now_s - 3600, now_s + 1, lambda name: name.startswith("x "), now_s=now_s, points_max=240
    )
    assert step_s == 60
    assert found == {"x copy s 0 a": [Point(START_S, 1.0, 1.0), Point(START_S + 60, 3.0, 3.0)]}
    step_s, found = await history.read(now_s - 600, now_s + 1, lambda _: True, now_s=now_s, points_max=2)
    assert step_s == 300
    assert len(found["x copy s 0 a"]) <= 2
