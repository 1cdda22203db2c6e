"""A WSGI application that keeps notes in SQLite, in its working directory.

Every page is the machine's name, followed by the notes. ?save=TEXT adds one, and ?sleep=SECONDS is slow.
While the file "maintenance" exists, the status is 503.
"""

import os
import sqlite3
import time
from contextlib import closing
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIEnvironment


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    if os.path.exists("maintenance"):
        start_response("503 Service Unavailable", [("Retry-After", "15")])
        return [b"maintenance"]

    query = dict(parse_qsl(environ["QUERY_STRING"]))
    time.sleep(float(query.get("sleep", "0")))
    with closing(sqlite3.connect("notes.db")) as db, db:
        db.execute("CREATE TABLE IF NOT EXISTS notes (text UNIQUE)")
        if "save" in query:
            db.execute("INSERT OR IGNORE INTO notes VALUES (?)", [query["save"]])
        notes = [text for (text,) in db.execute("SELECT text FROM notes ORDER BY rowid")]

    start_response("200 OK", [("Content-Type", "text/plain")])
    return [" ".join([os.environ["MACHINE"], *notes]).encode()]
