# shellcheck shell=bash disable=SC2154
# The readers of changes, with four libraries, and through faults under load.
# PostgreSQL refuses to run as root. It starts while the first examples run.
postgres=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
export PGHOST=/run/postgresql PGUSER=postgres
as_postgres() { env --chdir "$PGHOST" LC_ALL=C setpriv --reuid postgres --regid postgres --clear-groups "$postgres/$1" "${@:2}"; }
install -d -o postgres "$PGHOST"
{
    as_postgres initdb --auth trust --encoding UTF8 --no-sync data &&
        as_postgres pg_ctl start -D data -o '-c fsync=off -c shared_buffers=32MB' &&
        as_postgres createdb bank
} >postgres.log 2>&1 &
postgres_start=$!

readme_cluster
follow docs/develop/changes.md#follow-changes
follow docs/develop/changes.md#pipe-changes-into-another-program
says 'python written' python3 "$root/tests/clients/changes.py"
says 'node written' env NODE_PATH=node_modules node "$root/tests/clients/changes.js"
says 'go written' "$root/target/clients/changes"
says 'java written' java -cp "$root/target/clients/classes:$root/target/clients/jars/*" Changes

redis-cli -p 21931 hotkeys start metrics 1 cpu >/dev/null
redis-cli -p 21931 hotkeys stop >/dev/null
follow docs/operate/troubleshooting.md#hot-keys-and-big-keys
stop_nodes cluster

step 'the start of PostgreSQL'
wait $postgres_start
folder faults
blocks docs/develop/changes.md#keep-a-copy-in-postgresql python >bank.py
blocks docs/develop/changes.md#keep-a-copy-in-sqlite python >mirror.py
blocks docs/develop/changes.md#process-each-change-exactly-once python >audit.py
says 'the copies equal the store' python3 "$root/tests/clients/changes_through_faults.py"
cat "$printed"
as_postgres pg_ctl stop -D data -m immediate >/dev/null
