# shellcheck shell=bash
# Sets PYTHONPATH and NODE_PATH to the packages of the applications. Source this file in the root of the repository.
# The packages are installed once for each list of versions, into the cache of the user.
versions=$({ python3 --version && cat tests/applications/{requirements.txt,package-lock.json}; } | sha256sum | cut -c1-16)
packages=${XDG_CACHE_HOME:-$HOME/.cache}/moon/applications-$versions
if [ ! -e "$packages/complete" ]; then
    mkdir -p "$packages"
    cp tests/applications/{package.json,package-lock.json} "$packages"
    python3 -m pip install --quiet --disable-pip-version-check --root-user-action ignore --no-compile \
        --upgrade --target "$packages/python" -r tests/applications/requirements.txt &
    npm ci --silent --no-audit --no-fund --prefix "$packages" && wait $! && touch "$packages/complete" || return
fi
export PYTHONPATH=$packages/python NODE_PATH=$packages/node_modules
# Python compiles the modules that are used, once. pip would compile all of them.
unset PYTHONDONTWRITEBYTECODE
