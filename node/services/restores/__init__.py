"""Plan and begin the restore of a project: its data (`node.app_data.restores`), and the code that belongs to that.

`operations` is the entry point. `planner` finds the data, and `release_choice` gives each service a *goal*: the
revision that it returns to, and whether it runs. Before anything is stopped, `prerequisites` checks that those
revisions can still start. The plan then becomes one Raft command, and the restore goes on without this node.
"""
