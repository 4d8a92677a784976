"""Busy guests take turns on the CPU."""

import threading

from node.runtime.wasm.guest_threads import Call, CpuTurns, StopReason
from tests.support.waiting import until


def busy_call():
    call = Call()
    call.busy_since_ns = -(10**9)
    return call


def test_only_one_busy_guest_per_core_runs_in_a_tick_and_others_never_wait():
    turns, ticks, ran_in = CpuTurns(cores=2), [], []

    def run():
        turns.wait(busy_call())
        ran_in.append(len(ticks))

    for _ in range(5):
        threading.Thread(target=run, daemon=True).start()
    until(lambda: turns._next_turn == 5, "every guest has asked for a turn")
    turns.wait(Call())
    for count in (2, 4):
        until(lambda count=count: len(ran_in) >= count, "the guests of this tick run")
        turns.tick(lambda: ticks.append(1))
    until(lambda: len(ran_in) == 5, "the last guest runs")
    assert ran_in == [0, 0, 1, 1, 2]


def test_guest_that_must_stop_does_not_wait_for_its_turn():
    turns, stopped = CpuTurns(cores=1), busy_call()
    turns.wait(busy_call())
    stopped.interrupt(StopReason.STOPPED)
    thread = threading.Thread(target=turns.wait, args=(stopped,), daemon=True)
    thread.start()
    assert until(lambda: not thread.is_alive(), "it returns without a tick")
