"""Read Compose files. The Compose Specification and the behavior of Docker Compose are the reference.

`project` reads the top level, `service` one service, and the other modules one topic each.
"""
