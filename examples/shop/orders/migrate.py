"""Creates the shop's tables."""

from pathlib import Path

import database

database.run(Path("schema.sql").read_text())
