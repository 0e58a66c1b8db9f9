# shellcheck shell=bash
# The common part of the steps chart, chart-values, compose and release-files. A step sources .ci/step.sh first.

# Puts programs of conda-forge into the folder $stage/bin. It installs the packages in target/FOLDER unless they are there.
from_conda() { # folder 'package...' program...
    local conda program packages folder=$PWD/target/$1
    read -ra packages <<<"$2"
    if [ ! -x "$folder/bin/$3" ]; then
        conda=$(command -v micromamba mamba conda | head -n 1) || true
        [ -n "$conda" ] || skip "install micromamba, mamba or conda, which provide $2"
        "$conda" create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge "${packages[@]}" >/dev/null
    fi
    for program in "${@:3}"; do
        cp --dereference --link "$folder/bin/$program" "$stage/bin" 2>/dev/null || cp --dereference "$folder/bin/$program" "$stage/bin"
    done
}

# The tests run as another user, who may not be able to read the checkout. So they get a folder with all that they need.
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir "$stage/bin"
export PATH=$stage/bin:$PATH:/usr/sbin
