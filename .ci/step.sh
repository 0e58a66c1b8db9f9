# shellcheck shell=bash
# The settings and functions of all steps. A step sources this file first, and then runs in the root of the checkout.
# The second line of a step describes it for `.ci/run --help`, and its line `# needs:` lists its Debian packages.
KVSERVER=${KVSERVER:+$(realpath -m "$KVSERVER")}
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
export KVSERVER=${KVSERVER:-$PWD/target/release/kvserver}
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never} RUST_BACKTRACE=1
# Nothing is compiled twice here, so files for the next change only cost time.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# The data of other projects is not in the repository.
if [ -z "${MOON_DATA:-}" ] && [ -d ../shared/data ]; then
    MOON_DATA=$(realpath ../shared/data)
    export MOON_DATA
fi

fail() { # reason
    printf '%s: FAILED: %s\n' "${0##*/}" "$*" >&2
    exit 1
}

# Ends a step that cannot run on this machine. .ci/run finds this line, and reports SKIPPED.
skip() { # reason
    printf 'skipped: %s\n' "$*"
    exit 0
}

needs_server() { [ -x "$KVSERVER" ] || fail "$KVSERVER is missing: run .ci/run build"; }

needs_namespaces() {
    unshare --net --mount --pid --fork true 2>/dev/null || skip 'needs root, and namespaces for the network, mounts and processes'
}

# Puts grpcurl on the PATH. Unless it is there, it is installed from conda-forge.
needs_grpcurl() {
    local prefix=$PWD/target/grpcurl
    PATH=$PATH:$prefix/bin
    ! command -v grpcurl >/dev/null || return 0
    command -v micromamba >/dev/null || skip 'needs grpcurl, or micromamba'
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge 'grpcurl=1.9' || fail 'cannot install grpcurl'
}

# Runs files of .ci/manual.d in one shell. Its processes, mounts and files end with it. The outer shell is the init process.
read_manual() { # file...
    unshare --net --mount --pid --kill-child --mount-proc \
        bash -c 'trap exit INT TERM; "$@" & wait $!' init bash .ci/manual.d/reader.sh "$KVSERVER" "$@"
}

# Prints a name such as cpython-315. Installed packages have compiled modules, which fit only one version of Python.
python_tag() { python3 -c 'import sys; print(sys.implementation.cache_tag)'; }

# Sets the array `readme_command` to the first command of the README, which builds the server and starts a cluster.
read_readme_command() {
    read -ra readme_command < <(sed -n 's/^\$ //p' README.md)
    [ "${readme_command[*]:0:2}" = 'cargo run' ] || fail "the first command of README.md is no cargo run: ${readme_command[*]}"
}

# Runs Cargo with Clippy's driver, a compiler that also checks. So the code is compiled and checked in one pass.
# Every lint is only a warning here, or one complaint would keep all tests from running. `without_warnings` fails for it.
checked() { # argument...
    RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=--cap-lints=warn cargo "$@"
}

# Leaves the CPU, and Cargo's lock on target/debug, to the tests that run beside a step.
yield_to_tests() {
    renice -n 19 $$ >/dev/null
    export CARGO_TARGET_DIR=$PWD/target/documentation
}

# Fails if `checked` warns, as Clippy does with `-D warnings`. Cargo repeats the warnings for what it has built before.
without_warnings() { # argument...
    checked "$@" --color never 2>&1 | awk '{ print; fflush() } /^warning: .* generated [0-9]+ warning/ { warns = 1 } END { exit warns }'
    [ "${PIPESTATUS[*]}" = '0 0' ]
}

# Builds the examples, the benchmarks and rpcctl in target/debug. After the step `clippy`, this compiles nothing.
# Without `--workspace`, the libraries would get other features, and be compiled again.
build_tools() { checked build --quiet --locked --workspace --bins --examples || fail 'the build of examples and benchmarks'; }

# Runs `cargo test`. Of the output of tests that pass, it shows only the lines that report a skip.
run_tests() { # command...
    [[ " $* " == *' -- '* ]] || set -- "$@" --
    "$@" --show-output 2>&1 | stdbuf -oL sed -E '/^successes:$/,/^(failures:$|test result: )/{/^(skipped: |failures:$|test result: )/!d}'
    return "${PIPESTATUS[0]}"
}

# Sets the array `named_tests` to Cargo's arguments for the test targets with `test = false`, which `cargo test` leaves out.
find_named_tests() {
    mapfile -t named_tests < <(cargo metadata --no-deps --format-version 1 |
        jq -r '.packages[].targets[] | select(.kind == ["test"] and (.test | not)) | "--test=" + .name')
    [ ${#named_tests[@]} -gt 0 ] || fail 'found no test target with test = false'
}

# The test targets that run in the profile of .ci/simulator.toml.
# shellcheck disable=SC2034 # The steps use it.
simulations=(--test=nodes --test=scenarios --test=simulation)

# Runs `cargo test` in that profile.
simulator() { # argument...
    cargo test --config .ci/simulator.toml --locked --workspace --no-fail-fast "$@"
}
