"""A standby's patched copy equals the owner's live data, on real btrfs and without a cluster.

A seed also chooses the kind of file system. CI replays fixed seeds, and ORCA_FILE_SEEDS lists others. A long run adds
a fresh one, or as many as fit into ORCA_FILE_MINUTES.
"""

import faulthandler
import os
import random
import shutil
import time
from contextlib import closing

import pytest
import trio

from node.app_data.pool import btrfs
from tests.support.counting_writer import CountingWriter
from tests.support.file_operations import (
    KIB,
    OperationsWithOpenFiles,
    clone_range,
    fallocate,
    opened,
    write_at,
    write_directly,
)
from tests.support.patch_rounds import patch_rounds

pytestmark = pytest.mark.medium

BLOCK = 4 * KIB
FIXED_SEEDS = "6 25"
"""A pool as Orca creates it on Debian 12, and a host's own btrfs that differs from that in every way."""
OFTEN_NEED_A_SNAPSHOT = (
    *("do_create_with_flag", "do_empty_and_toggle_copy_on_write", "do_toggle_flag"),
    *("do_link", "do_make_special_file"),
)


def log(text):
    print(text, flush=True)  # noqa: T201


async def random_operations(rounds):
    """Any changes, in chains of patches of any length, with takeovers and with what else happens in a pool."""
    rng = rounds.rng
    with closing(OperationsWithOpenFiles(rng)) as operations:
        # Each seed prefers other operations, so that those meet in one file and one patch.
        operations.weights = {name: rng.choice((1, 1, 5)) for name in operations.names}
        operations.weights |= dict.fromkeys(OFTEN_NEED_A_SNAPSHOT, 0.2) | {"do_create": 5}
        operations.perform(rounds.volume, 30)
        await rounds.take_snapshot()

        for _ in range(60):
            log(operations.perform(rounds.volume, rng.choice((0, 1, 2, 4, 8))))
            if rng.random() < 0.2:
                await rounds.commit_for_another_project()
                log(operations.perform(rounds.volume, 2))
            if rng.random() < 0.03:  # a pool that shrinks moves its extents
                await btrfs.run("btrfs", "balance", "start", "--full-balance", rounds.volume)

            if not await rounds.make_patch():
                if rng.random() < 0.8:  # otherwise the same patcher is asked again
                    await rounds.take_snapshot()
                continue
            await rounds.check(against_a_snapshot=rng.random() < 0.15)
            if rng.random() < 0.04:
                operations.close()
                await rounds.take_over()
    return 0.5


async def long_chain_in_few_files(rounds):
    """Changes of contents that overlap again and again, so that most extents exist only in earlier patches."""
    rng = rounds.rng
    for name in ("a", "b"):
        (rounds.volume / name).write_bytes(rng.randbytes(rng.choice((100, 100_000))))
    await rounds.take_snapshot()

    with closing(OperationsWithOpenFiles(rng)) as operations:
        words = ("write", "append", "truncate", "shrink", "fallocate", "clone", "defragment", "compression")
        operations.names = [name for name in operations.names if any(word in name for word in words)]
        operations.names.remove("do_empty_and_toggle_copy_on_write")
        for number in range(120):
            if rng.random() < 0.2:
                log(operations.perform(rounds.volume, 1))
                await rounds.commit_for_another_project()
            log(operations.perform(rounds.volume, rng.randint(1, 3)))
            if not await rounds.make_patch():
                await rounds.take_snapshot()
            elif number % 3 == 0:
                await rounds.check()
    await rounds.finish_with_a_comparison()
    return 0.9


def random_span(rng, count):
    """Return a few neighbours among `count` items, or enough of them to fill whole leaves of a tree."""
    first = rng.randrange(count)
    return range(first, min(count, first + rng.choice((1, 3, 70, 600))))


async def large_directory(rounds):
    """Names vanish far from any that is written."""
    rng = rounds.rng
    names = [f"{number:0{rng.choice((4, 40))}}" for number in range(2000)]
    for name in names:
        os.mknod(rounds.volume / name)
    await rounds.take_snapshot()

    for number in range(8):
        for _ in range(rng.randint(1, 2)):
            span = random_span(rng, len(names))
            log(f"deleting {span}")
            for _ in span:
                (rounds.volume / names.pop(span.start)).unlink()
            if len(names) < 700:
                break

        # With as many new names as lost ones, the directory's size may stay the same.
        for index in range(rng.choice((0, 3, len(span) % 100, 600 if len(names) < 700 else 0))):
            names.append(f"{number}-{index:02}")
            os.mknod(rounds.volume / names[-1])
        names.append(f"renamed in round {number}")
        (rounds.volume / names.pop(rng.randrange(len(names) - 1))).rename(rounds.volume / names[-1])
        await rounds.finish_round()
    await rounds.finish_with_a_comparison()
    return 0.5


async def fragmented_file(rounds):
    """Extents vanish far from any that is written."""
    rng = rounds.rng
    path, count = rounds.volume / "database", 2500
    with opened(path, os.O_WRONLY | os.O_CREAT) as file:
        for number in range(count):
            os.pwrite(file, rng.randbytes(16), 2 * BLOCK * number)
    await rounds.take_snapshot()

    for _ in range(10):
        for change in rng.choices(("punch", "punch", "zero", "write", "direct", "clone", "cut"), k=rng.randint(1, 3)):
            span = random_span(rng, count - 1)
            offset, length = 2 * BLOCK * span.start, 2 * BLOCK * len(span)
            log(f"{change} {span}")
            match change:
                case "write":
                    write_at(path, offset, rng.randbytes(min(length, 70 * BLOCK)))
                case "direct":
                    write_directly(path, offset, rng.randbytes(BLOCK))
                case "clone":
                    length = min(length, 40 * BLOCK, offset)
                    if length:
                        clone_range(path, 0, path, offset, length)
                case "cut":
                    size = path.stat().st_size
                    os.truncate(path, size - length)
                    os.truncate(path, size)
                case _:
                    fallocate(path, change, offset, length)
        await rounds.finish_round()
    await rounds.finish_with_a_comparison()
    return 0.5


async def concurrent_writers(rounds):
    """Each patch is of one instant, and has all that was written before its round."""
    rng = rounds.rng
    with (
        closing(CountingWriter(rounds.volume / "a", random.Random(rng.random()))) as first,
        closing(CountingWriter(rounds.volume / "b", random.Random(rng.random()))) as second,
    ):
        await rounds.take_snapshot()
        # The writes have to fall into a round however fast the machine is.
        await first.write(10, 0)
        began = time.monotonic()
        await rounds.make_patch()
        round_s = time.monotonic() - began

        for _ in range(50):
            within_s = round_s * rng.choice((0.5, 1, 2, 4))
            async with trio.open_nursery() as nursery:
                for writer in (first, second):
                    nursery.start_soon(writer.write, rng.choice((1, 3, 10, 30)), within_s)
                if rng.random() < 0.2:
                    nursery.start_soon(rounds.commit_for_another_project)
                await trio.sleep(rng.uniform(0, within_s))
                if rng.random() < 0.15:
                    await rounds.take_snapshot()
                finished = {writer: writer.finished for writer in (first, second)}
                is_patch = await rounds.make_patch()

            if is_patch:
                async with rounds.patched_copy() as patched:
                    for writer, step in finished.items():
                        assert writer.instant_of(patched / "volume" / writer.directory.name) >= step
        await rounds.finish_with_a_comparison()
    return 0.15


SCENARIOS = (random_operations, long_chain_in_few_files, large_directory, fragmented_file, concurrent_writers)
"""Each returns the share of its rounds that should be patches."""


async def play(scenario, seed, directory):
    """Play a scenario, and return whether enough of its rounds were patches."""
    log(f"ORCA_FILE_SEEDS={seed} -k {scenario.__name__}")
    async with patch_rounds(directory, seed) as rounds:
        expected_share = await scenario(rounds)
    log(f"{scenario.__name__} had {rounds.patch_count} patches, and snapshots for {dict(rounds.refusals)}")
    return rounds.share_of_patches >= expected_share


@pytest.mark.parametrize("seed", [int(seed) for seed in os.environ.get("ORCA_FILE_SEEDS", FIXED_SEEDS).split()])
@pytest.mark.parametrize("scenario", SCENARIOS)
async def test_patched_copy_equals_the_live_data(scenario, seed, tmp_path):
    assert await play(scenario, seed, tmp_path), "too few rounds were patches"


@pytest.mark.long
async def test_patched_copy_equals_the_live_data_with_fresh_seeds(tmp_path):
    duration_s = 60 * float(os.environ.get("ORCA_FILE_MINUTES", "0"))
    faulthandler.dump_traceback_later(600 + duration_s, exit=True)  # in place of the limit that every test has
    deadline = time.monotonic() + duration_s
    had_enough_patches = []
    while not had_enough_patches or time.monotonic() < deadline:
        seed = random.randrange(10**9)
        for scenario in SCENARIOS:
            try:
                had_enough_patches.append(await play(scenario, seed, tmp_path / "pools"))
            except BaseException as error:
                error.add_note(f"To replay it, set ORCA_FILE_SEEDS={seed} and select {scenario.__name__}")
                raise
            shutil.rmtree(tmp_path / "pools")

    # One seed may happen to give `chattr +C` to the whole volume.
    assert had_enough_patches.count(True) > len(had_enough_patches) / 2
