"""Follow the tags of the projects that have `updates`.

The leader asks the registry once a day what each tag refers to, and never looks for other tags. A new image waits, so
that its publisher has time to replace a bad one. Then all new images of the project become one rehearsed deploy.
Everything that was seen or refused is in Raft, so a new leader neither restarts a wait nor repeats a failure.
"""
