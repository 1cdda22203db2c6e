#!/usr/bin/env bash
# Starts the PostgreSQL that the reader of examples/board has. It ends with the test's namespaces.
set -euo pipefail
versions=(/usr/lib/postgresql/*/bin)
data=/srv/board
install -d -o postgres "$data"
cd "$data"
pg() { setpriv --reuid postgres --regid postgres --clear-groups "${versions[0]}/$1" "${@:2}"; }
pg initdb --pgdata . --username board --auth trust --locale C --encoding UTF8 --no-sync
pg pg_ctl start --pgdata . --log log --options "-k $data -F -c dynamic_shared_memory_type=mmap"
pg createdb --host 127.0.0.1 --username board board
