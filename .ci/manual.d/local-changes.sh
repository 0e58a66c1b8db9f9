# shellcheck shell=bash disable=SC2154
# The readers of changes, with four libraries, and through faults under load.
readme_cluster
follow docs/develop/changes.md#follow-changes
says 'python written' python3 "$root/tests/clients/changes.py"
says 'node written' env NODE_PATH=node_modules node "$root/tests/clients/changes.js"
says 'go written' "$root/target/clients/changes"
says 'java written' java -cp "$root/target/clients/classes:$root/target/clients/jars/*" Changes

redis-cli -p 21931 hotkeys start metrics 1 cpu >/dev/null
redis-cli -p 21931 hotkeys stop >/dev/null
follow docs/operate/troubleshooting.md#hot-keys-and-big-keys
stop_nodes cluster

folder faults
blocks docs/develop/changes.md#keep-a-copy-in-sqlite python >mirror.py
blocks docs/develop/changes.md#process-each-change-exactly-once python >audit.py
says 'the copy equals the store' python3 "$root/tests/clients/changes_through_faults.py"
cat "$printed"
