"""The page of tested apps, the table from which Orca takes its advice, and the apps' folders agree.

After a change to an `app.toml` or to the page's template, run `python -m tests --save-apps`.
"""

from tests.system.apps import table
from tests.system.apps.app import GROUP_SIZE_MIN, into_groups, load_apps

APPS = list(load_apps().values())


def test_page_is_generated_from_the_table():
    assert table.PAGE.read_text() == table.render_page(table.read_table())


def test_table_has_what_each_folder_declares():
    published = {row["title"]: {key: row[key] for key in table.PUBLISHED_KEYS} for row in table.read_table()}
    assert published == {app.title: table.declared(app) for app in APPS}


def test_app_that_loses_writes_has_a_setting_or_says_why_none_helps():
    for app in APPS:
        if app.loses:
            assert app.loses in table.KINDS_OF_LOSS, app.title
            assert app.setting or (app.loses_by_chance and app.note), app.title
        else:
            assert not app.setting, app.title


def test_every_app_is_in_one_group_and_has_a_port_of_its_own():
    groups = into_groups(APPS)
    assert sorted(app.name for group in groups for app in group) == sorted(app.name for app in APPS)
    assert min(map(len, groups)) >= GROUP_SIZE_MIN
    assert len({app.port for app in APPS}) == len(APPS)


def test_page_shows_a_failed_step_and_its_lost_writes():
    row = next(row for row in table.read_table() if not row["setting"])
    row["result"] |= {"failed": ["power cut"], "losses": {"power cut": {"acknowledged": 40, "lost": 3}}}

    assert "| **3 of 40** | Not measured | **Failed: power cut** |" in table.render_page([row])
