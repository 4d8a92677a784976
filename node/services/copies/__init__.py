"""Copies of a project for staging and previews.

`preparation` confines the specs of every deploy to their copy, and `data` finds what a new one starts with. The copy's
first restore writes that. On the leader, `keeper` fails a copy that cannot get its pool, and deletes those that have
expired. The rules are in `consensus.state.copy_specs` and `consensus.state.handlers.copies`.
"""
