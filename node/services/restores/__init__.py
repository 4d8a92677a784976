"""Plan and begin the restore of a project: its data (`node.app_data.restores`), and the code that belongs to that."""
