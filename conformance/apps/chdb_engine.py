"""Answers each file NAME.query with a file NAME.answer."""

import os
import sys
import time
from pathlib import Path

from chdb import session

name = sys.argv[1]
engine = session.Session(f"{name}?config-file={Path('config.xml').resolve()}")
query = Path(f"{name}.query")
while True:
    while not query.exists():
        time.sleep(0.02)
    try:
        answer = str(engine.query(query.read_text(), "TabSeparated"))
    except RuntimeError as error:
        answer = f"error: {error}"
    query.unlink()
    Path(f"{name}.new").write_text(answer.replace("\t", " "))
    os.rename(f"{name}.new", f"{name}.answer")
