#!/usr/bin/env python3
"""Compares the public items with their checked-in lists."""

import argparse
import difflib
import sys
from collections.abc import Iterator

from rustdoc import HERE, LIBRARIES, Item, Workspace

CHECKOUT = HERE.parents[1]
LISTED = (*LIBRARIES, "kv_client")
KINDS = {"module": "mod", "function": "fn", "struct_field": "field", "constant": "const", "assoc_const": "const", "type_alias": "type"}


def lines(path: str, item: Item) -> Iterator[str]:
    yield f"{path} {KINDS.get(item.kind, item.kind)}\n"
    for member in item.members():
        yield from lines(f"{path}::{member.name}", member)


def list_is_current(workspace: Workspace, crate: str, write: bool) -> bool:
    file = HERE / f"{crate.replace('_', '-')}.txt"
    found = sorted({line for path, item in workspace.walk(crate) for line in lines(path.removeprefix(f"{crate}::"), item)})
    if write:
        file.write_text("".join(found))
    listed = file.read_text().splitlines(keepends=True) if file.exists() else []
    if found != listed:
        sys.stdout.writelines(difflib.unified_diff(listed, found, file.name, "the code", n=0))
        print(f"api: FAILED: the public items of {crate} differ from their list. If that is intended, run: tests/api/check.py --write")
    return found == listed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--write", action="store_true", help="rewrite the lists")
    write = parser.parse_args().write
    workspace = Workspace(CHECKOUT)
    lists = [list_is_current(workspace, crate, write) for crate in LISTED]
    if not all(lists):
        sys.exit(1)
    print(f"api: ok, lists: {len(lists)}")


if __name__ == "__main__":
    main()
