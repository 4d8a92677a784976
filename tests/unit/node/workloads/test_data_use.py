"""Which releases ignore the data that the control has used."""

from pathlib import PurePosixPath

import pytest

from node.workloads.inspection.data_use import FileUse, unused_data

FILES = "data/config.ini data/notes.json data/app/app.db data/app/app.ini data/a/meta data/b/meta logs/old.log"


def paths(names):
    return frozenset(map(PurePosixPath, names.split()))


def run(read="", written="", moved=""):
    touched = paths(f"{read} {written} {moved}") & paths(FILES)
    return FileUse(read=paths(read), written=paths(written), touched=touched, untouched=paths(FILES) - touched)


def problems(control, release, servers=(), exempt=()):
    return "; ".join(unused_data(control, release, paths("data/app/app.db"), servers, exempt))


@pytest.mark.parametrize(
    ("control", "release", "problem"),
    [
        (run("data/notes.json"), run(), "opens no file of volume data"),
        (run("data/config.ini data/notes.json"), run("data/config.ini", "/app/notes.json"), "outside its volumes"),
        (run("data/config.ini data/notes.json"), run("data/config.ini", "data/v2/notes.json"), "at data/v2/notes.json"),
        (run("data/config.ini data/notes.json", "data/notes.json"), run("data/config.ini"), "not open data/notes.json"),
        (
            run("data/app/app.ini data/app/app.db"),
            run("data/app/app.ini", "data/app/new.db"),
            "not open data/app/app.db",
        ),
        (run(), run("", "/home/app/app.db"), "at /home/app/app.db"),
    ],
    ids=["nothing", "in_container", "in_volume", "written", "sqlite", "sqlite_that_no_page_needs"],
)
def test_release_that_leaves_the_data_alone_is_found(control, release, problem):
    assert problem in problems(control, release)


@pytest.mark.parametrize(
    ("control", "release"),
    [
        (run("data/app/app.db"), run("data/app/app.db", "data/v2/app.db")),
        (run("data/app/app.db"), run("", "data/v2/app.db", moved="data/app/app.db")),
        (run("data/config.ini data/notes.json"), run("data/notes.json")),
        (run("data/config.ini", "logs/old.log"), run("data/config.ini", "logs/new.log")),
        (run("data/config.ini data/a/meta"), run("data/config.ini", "data/c/meta")),
        (run("data/config.ini data/notes.json", "/run/config.ini"), run("data/notes.json", "/run/config.ini")),
        (run(), run()),
    ],
    ids=["copied", "moved", "obsolete_file", "new_log", "common_name", "same_as_control", "no_use"],
)
def test_good_release_passes(control, release):
    assert problems(control, release) == ""


def test_volume_of_a_database_server_is_judged_as_a_whole():
    control = run("data/config.ini data/notes.json", "data/notes.json")
    assert problems(control, run("data/config.ini"), servers=["data"]) == ""
    assert "opens no file" in problems(control, run(), servers=["data"])


@pytest.mark.parametrize("pattern", ["data", "notes.json", "data/*.json"])
def test_user_may_exempt_a_file_or_a_volume(pattern):
    assert problems(run("data/notes.json"), run(), exempt=[pattern]) == ""
