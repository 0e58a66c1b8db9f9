#!/usr/bin/env bash
# Fails if a program needs a newer glibc than 2.34, which RHEL 9 and Amazon Linux 2023 have, and prints the symbols.
#   packaging/tests/glibc.sh PROGRAM
set -euo pipefail
symbols=$(readelf --dyn-syms --wide "$1" | grep -oE '[^ ]+@GLIBC_2\.[0-9]+')
awk -F '@GLIBC_2[.]' '$2 > 34 { print; is_newer = 1 } END { exit is_newer }' <<<"$symbols"
