#!/usr/bin/env bash
# The reader of the manual: a shell that types the commands of pages, and compares what they print. The step `manual` starts it in new namespaces.
#   reader.sh SERVER FILE...
set -uo pipefail
[ "$PPID" = 1 ] || { printf 'Run .ci/run manual: this script needs namespaces of its own.\n' && exit 2; }
root=$PWD
server=$1
work=/run/manual
printed=$work/printed.txt # the output of the last command
STEP_SECONDS=90           # A step that takes longer fails.
declare -A nodes=()       # the processes of the nodes that pages start in a terminal, by ID
declare -A real=()        # what replaces an example in commands, such as the time of a flush

mount -t tmpfs -o mode=755 tmpfs /run && ip link set lo up || exit 1
mkdir -p "$work/home/target/release" "$work/machines"
# The package gets its notices from Cargo.
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
export HOME=$work/home
cd "$HOME" || exit 1
ln -s "$server" target/release/kvserver
ln -s "$server" target/release/kvctl
ln -s "$root/target/manual/node_modules" .
cp -r "$root/conf" .
PATH=$root/.ci/manual.d/bin:$HOME/target/release:$root/target/debug:$root/target/debug/examples:$PATH:/usr/sbin:/sbin
unset "${!KVCTL_@}" "${!KVSERVER_@}" "${!AWS_@}" REDISCLI_AUTH
exec 9>&1

report() { # reason
    printf 'manual: FAILED: %s: %s\n' "$(cat "$work/step")" "$1"
    tail -n 40 "$printed"
    tail -n 12 ./*.log "$work"/machines/*/journal 2>/dev/null
} >&9
fail() {
    report "$*"
    exit 1
}
step() { printf '%s\n' "$*" >"$work/step"; }
begin() { # page
    step "$1"
    printf -- '-- %s (at %d s)\n' "$1" $SECONDS
}
step start
(
    while sleep 5; do
        [ $((EPOCHSECONDS - $(stat -c %Y "$work/step"))) -lt $STEP_SECONDS ] || { report 'timed out' && kill -KILL $$; }
    done
) &

# Whether a command prints a text.
says() { # text command...
    step "${*:2}"
    "${@:2}" >"$printed" 2>&1 || true
    grep -qF -- "$1" "$printed"
}
# Waits for a state, such as a line in a log. The commands of pages are never repeated: a page shows its own waiting.
wait_until() { # command...
    local deadline=$((SECONDS + 60))
    until "$@" >"$work/waited.txt" 2>&1; do
        [ $SECONDS -lt $deadline ] || { cat "$work/waited.txt" && return 1; }
        sleep 0.1
    done
}
# `cargo run` must not compile beside other steps, so it starts what they have built. The step `quick-start` runs the real Cargo.
cargo() {
    local program
    while [ $# -gt 0 ] && [ "$1" != -- ]; do
        case $1 in -p | --bin | --example) program=$2 ;; esac
        shift
    done
    [ $# -eq 0 ] || shift
    # In the background, the program takes the place of the shell, so that a signal reaches it.
    if [ "$BASHPID" = $$ ]; then "$program" "$@"; else exec "$program" "$@"; fi
}
stop() { # process
    kill "$1"
    wait "$1" || true
}
stop_nodes() { # ID...
    local id
    for id in "$@"; do stop "${nodes[$id]}"; done
}
# Goes on in an empty folder.
folder() { mkdir "$HOME/$1" && cd "$HOME/$1" || exit 1; }
# Starts the cluster of the README.
readme_cluster() {
    kvserver cluster -n 3 -f conf/test.conf --data data >cluster.log 2>&1 &
    nodes[cluster]=$!
    wait_until grep Ctrl-C cluster.log
}

# Whether a file has each of these lines. Numbers with their plurals, hashes and roles may differ, and `...` is any rest.
has_lines() { # lines, file
    local line
    general() { sed -E 's/[0-9a-f]{16}/0/g; s/[0-9]+/0/g; s/0 keys/0 key/; s/leader|follower/role/; s/ +/ /g'; }
    while read -r line; do
        [ -z "${line%...}" ] || general <"$2" | grep -F -- "${line%...}" >/dev/null ||
            { printf 'no line "%s" in:\n' "$line"; cat "$2"; return 1; }
    done < <(general <<<"$1")
}
# The same for the lines that the README shows below a command.
shown() { # text of the command, file
    local lines
    lines=$(awk -v command="$1" '/^(\$ |```|$)/ { below = /^\$ / && index($0, command); next } below' "$root/README.md")
    [ -n "$lines" ] && has_lines "$lines" "$2"
}
# Prints the blocks of code in a language that stand below a heading.
blocks() { # PAGE#SECTION, language
    awk -v section="${1#*#}" -v fence='```'"$2" '
        /^```/ { code = !code; inside = $0 == fence; next }
        /^#/ && !code { name = tolower($0); sub(/^#+ /, "", name); gsub(/ /, "-", name); gsub(/[^a-z0-9_-]/, "", name); here = name == section }
        here && inside' "$root/${1%#*}"
}

# Runs a program at a terminal, where it may print other text than into a pipe. Colours are left out.
at_terminal() { # command...
    SHELL=$BASH NO_COLOR=1 script --quiet --return --command "stty cols 200 -onlcr && ${*@Q}" /dev/null
}
# Runs a command in this shell. Each part of it must succeed, unless the page shows an error.
prints() { # command, lines
    local _typed=$1 _example _failed=''
    [[ $1 != redis-cli\ * || $1 == *'|'* ]] || _typed="redis-cli --no-raw ${1#* }" # as on a terminal
    [[ $1 != kvctl\ * || $1 == *[\|\<\>]* ]] || _typed="at_terminal $1"
    for _example in "${!real[@]}"; do _typed=${_typed//"$_example"/${real[$_example]}}; done
    set -E
    trap '_failed=yes' ERR
    eval "$_typed"$'\n''[ $? = 0 ] || _failed=yes' >"$printed" 2>&1 </dev/null
    set +E
    trap fails ERR
    [ -z "$_failed" ] || grep -Eq '^kv(ctl|server): ' <<<"$2" || { verdict='the command fails' && return; }
    verdict=$(has_lines "$2" "$printed" | head -n 1 || true)
}
# Types a command. One that does not end gets a terminal of its own, whose lines are awaited.
type_in() { # command, lines
    local verdict
    step "$1"
    printf '$ %s\n' "${1%%$'\n'*}"
    if [[ $1 =~ ^kvserver\ (--id\ ([0-9]+)|cluster) ]]; then
        local name=${BASH_REMATCH[2]:-cluster}
        eval "exec $1" >"node$name.log" 2>&1 &
        nodes[$name]=$!
        wait_until grep -E "$([ "$name" = cluster ] && echo Ctrl-C || echo listening)" "node$name.log" || fail 'it does not start'
        [ "$name" != cluster ] || has_lines "$2" nodecluster.log || fail 'it prints other lines'
    elif [[ $1 == *' --follow '* ]]; then
        eval "exec $1" >follow.log 2>&1 &
        wait_until has_lines "$2" follow.log || fail 'it prints other lines'
    else
        prints "$1" "$2"
        [ -z "$verdict" ] || fail "$verdict"
        head -n 12 "$printed"
    fi
}
# Whether the shell would ask for another line, as in a loop or a here-document.
is_incomplete() { [[ $1 == *\\ || -n $(bash -n <<<"$1" 2>&1) ]]; }
# Runs the `console` blocks of a section, each command once, and looks for the lines that they show.
follow() { # PAGE#SECTION
    local _line _command='' _lines='' _all
    begin "$1"
    mapfile -t _all < <(blocks "$1" console)
    for _line in "${_all[@]}"; do
        if [ -z "$_lines" ] && is_incomplete "$_command"; then
            _command+=$'\n'$_line
        elif [[ $_line == '$ '* ]]; then
            [ -z "$_command" ] || type_in "$_command" "$_lines"
            _command=${_line#'$ '} _lines=''
        else
            _lines+=$_line$'\n'
        fi
    done
    [ -n "$_command" ] || fail 'the section has no commands'
    type_in "$_command" "$_lines"
}

fails() { fail "line ${BASH_LINENO[0]} of $_file fails"; }
for _file in "${@:2}"; do
    # A sourced file does not inherit the trap.
    # shellcheck source=/dev/null
    source <(printf 'trap fails ERR; ' && cat "$root/$_file")
    printf -- '-- %s is done (at %d s)\n' "${_file##*/}" $SECONDS
done
