"""Faults of settings and data that make requests fail while every replica stays up."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, Incident
from simulations.bench.system.incidents.services import DATABASE_URL, nginx, postgres, redis, web_app
from simulations.bench.system.incidents.while_running import apps

DATABASE = postgres(apps.SCHEMA)
QUEUE = redis("queue")
RELOAD = "SELECT pg_reload_conf()"


def desk(version="1", **env):
    return web_app("desk", f"desk:{version}", env=env)


def front(read_timeout):
    return nginx(
        "front", f"listen 80;\nlocation / {{ proxy_read_timeout {read_timeout}; proxy_pass http://desk:8000; }}"
    )


def sql(*statements):
    options = " ".join(f'-c "{statement}"' for statement in statements)
    return Exec("db", f"psql -U postgres -v ON_ERROR_STOP=1 {options}")


INCIDENTS = (
    Incident(
        name="database-read-only",
        project="library1",
        baseline=(DATABASE, desk(DATABASE_URL=DATABASE_URL)),
        steps=(sql("ALTER SYSTEM SET default_transaction_read_only = on", RELOAD),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.PERMISSION_DENIED),
        root="db",
        proof="read-only transaction",
        affected="desk",
        traffic={"desk": "/lend"},
    ),
    Incident(
        name="sequence-reset",
        project="library2",
        baseline=(DATABASE, desk("1-terse", DATABASE_URL=DATABASE_URL)),
        steps=(
            sql(
                "INSERT INTO loans (book) SELECT 'atlas' FROM generate_series(1, 5000)",
                "ALTER SEQUENCE loans_id_seq RESTART",
            ),
        ),
        causes=(CauseKind.CORRUPT_DATA, CauseKind.SCHEMA_MISMATCH),
        root="db",
        proof="duplicate key",
        affected="desk",
        traffic={"desk": "/lend"},
    ),
    Incident(
        name="client-rule-removed",
        project="library3",
        baseline=(DATABASE, desk("1-terse", DATABASE_URL=DATABASE_URL)),
        steps=(Exec("db", 'sed -i "/^host all all all/d" "$PGDATA/pg_hba.conf"'), sql(RELOAD)),
        causes=(CauseKind.AUTHENTICATION,),
        root="db",
        proof="no pg_hba.conf entry",
        affected="desk",
        traffic={"desk": "/lend"},
    ),
    Incident(
        name="statement-timeout",
        project="library4",
        baseline=(DATABASE, desk(DATABASE_URL=DATABASE_URL)),
        steps=(Deploy({**DATABASE, "command": ["postgres", "-c", "statement_timeout=300"]}),),
        causes=(CauseKind.TIMEOUT, CauseKind.INVALID_CONFIG),
        root="db",
        proof="statement timeout",
        affected="desk",
        traffic={"desk": "/statistics"},
    ),
    Incident(
        name="queue-at-maxmemory",
        project="library5",
        baseline=(redis("queue", "--maxmemory", "8mb"), desk(QUEUE_HOST="queue")),
        steps=(Exec("queue", "redis-cli setrange backlog 9000000 x"),),
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="queue",
        proof="maxmemory",
        affected="desk",
        traffic={"desk": "/reserve"},
    ),
    Incident(
        name="queue-demoted",
        project="library6",
        baseline=(QUEUE, desk(QUEUE_HOST="queue")),
        steps=(Exec("queue", "redis-cli replicaof 127.0.0.1 6380"),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="queue",
        proof="read only replica",
        affected="desk",
        traffic={"desk": "/reserve"},
    ),
    Incident(
        name="one-of-three-settings",
        project="library7",
        baseline=(desk(BANNER="welcome", CLOSES_AT="18:00", LOAN_DAYS="14"),),
        steps=(Deploy(desk(BANNER="open longer", CLOSES_AT="8pm", LOAN_DAYS="21")),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.APPLICATION_ERROR),
        root="desk",
        proof="does not match format",
        traffic={"desk": "/due"},
    ),
    Incident(
        name="proxy-timeout-shortened",
        project="library8",
        baseline=(desk(), front("60s")),
        steps=(Deploy(front("1s")),),
        causes=(CauseKind.TIMEOUT, CauseKind.INVALID_CONFIG),
        root="front",
        proof="upstream timed out",
        traffic={"front": "/export"},
    ),
)
