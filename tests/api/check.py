#!/usr/bin/env python3
"""Compares the public items with their checked-in lists, and compiles the programs of the releases against this checkout."""

import argparse
import difflib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from rustdoc import HERE, LIBRARIES, Item, Workspace, cargo

CHECKOUT = HERE.parents[1]
LISTED = (*LIBRARIES, "kvserver", "kv_client")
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


def libraries(workspace: Workspace) -> list[str]:
    """Returns the arguments that give rustc the libraries of `cargo check`."""
    arguments = set()
    for message in cargo(CHECKOUT, "check", "--message-format=json-render-diagnostics", *workspace.selection):
        files = message.get("filenames", [])
        # A library for build scripts has an .rlib file, too.
        if len(files) == 1 and files[0].endswith(".rmeta"):
            arguments |= {f"--extern={message['target']['name']}={files[0]}", f"-Ldependency={Path(files[0]).parent}"}
    return sorted(arguments)


def compiles(program: Path, arguments: list[str]) -> bool:
    with tempfile.TemporaryDirectory() as folder:
        command = ["rustc", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--out-dir", folder, str(program), *arguments]
        status = subprocess.run(command, check=False).returncode
    if status != 0:
        print(f"api: FAILED: {program.name} does not compile, so the change breaks users of that release")
    return status == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--write", action="store_true", help="rewrite the lists")
    write = parser.parse_args().write
    workspace = Workspace(CHECKOUT)
    lists = [list_is_current(workspace, crate, write) for crate in LISTED if crate in workspace.crates]
    arguments = libraries(workspace)
    programs = [compiles(program, arguments) for program in sorted((HERE / "generated").iterdir())]
    if not all(lists + programs):
        sys.exit(1)
    print(f"api: ok, lists: {len(lists)}, releases: {len(programs)}")


if __name__ == "__main__":
    main()
