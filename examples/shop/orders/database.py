"""The shop's PostgreSQL database."""

from pathlib import Path

from pg8000.native import Connection

PASSWORD = Path("/run/secrets/db_password").read_text().strip()


def run(statement, **parameters):
    """Runs and commits a statement. Each call connects anew, so the database may restart."""
    with Connection("postgres", host="db", password=PASSWORD, timeout=10, ssl_context=False) as db:
        db.run(statement, **parameters)
