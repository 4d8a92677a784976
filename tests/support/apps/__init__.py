"""The reference apps: third-party software, in Compose projects of the shape that their users publish.

`blog` is WordPress with MariaDB, `docs` is Django with Celery, Redis and Postgres, and `comments` is Isso on SQLite.
When one of them shows a fault, fix Orca. Do not add a health check, a retry or a timeout to the project.
"""
