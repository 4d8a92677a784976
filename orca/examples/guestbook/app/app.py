"""A guestbook: names are stored in Postgres and page views are counted in Redis."""

import os
import sys
import threading
from pathlib import Path

import psycopg2
import redis
from flask import Flask

VERSION = "1"

app = Flask(__name__)
cache = redis.Redis.from_url(os.environ.get("REDIS_URL", "redis://cache"), socket_timeout=3)
thread = threading.local()


def execute(statement: str, *values: str) -> list[tuple]:
    """Commit an idempotent statement on this thread's connection, reconnecting if the database has restarted."""
    if hasattr(thread, "connection"):
        try:
            return _execute(statement, *values)
        except psycopg2.Error:
            thread.connection.close()
    file = os.environ.get("DATABASE_PASSWORD_FILE")
    password = Path(file).read_text().rstrip("\n") if file else None
    thread.connection = psycopg2.connect(os.environ["DATABASE_URL"], password=password, connect_timeout=10)
    # The lock keeps replicas from creating the table at the same time.
    _execute("SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS guests (name text PRIMARY KEY)")
    return _execute(statement, *values)


def _execute(statement: str, *values: str) -> list[tuple]:
    with thread.connection, thread.connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


@app.get("/")
def index() -> dict:
    """Show the guests and count the page view."""
    names = [name for (name,) in execute("SELECT name FROM guests ORDER BY name")]
    return {"version": VERSION, "views": cache.incr("views"), "guests": names}


@app.put("/guests/<name>")
def sign(name: str) -> tuple[dict, int]:
    """Add a guest. The response is sent after the commit."""
    execute("INSERT INTO guests VALUES (%s) ON CONFLICT DO NOTHING", name)
    return {"signed": name}, 201


@app.get("/version")
def version() -> dict:
    """Serve as the health check. It needs no database, so a database outage does not restart the app."""
    return {"version": VERSION}


@app.errorhandler(psycopg2.OperationalError)
@app.errorhandler(redis.RedisError)
def unavailable(error: Exception) -> tuple[dict, int]:
    """Report that Postgres or Redis cannot be reached."""
    return {"error": str(error)}, 503


if __name__ == "__main__" and sys.argv[1:] == ["migrate"]:
    # This runs while the previous version still serves, so it may only add to the schema.
    execute("ALTER TABLE guests ADD COLUMN IF NOT EXISTS signed_at timestamptz DEFAULT now()")
    sys.stdout.write("migrated\n")
