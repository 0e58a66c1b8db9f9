"""Reads the public items of a crate from rustdoc's JSON, and follows re-exports into the `kv-*` crates."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
HERE = Path(__file__).resolve().parent
# Each library has a list of its own, so a re-export of one of its items is not followed.
LIBRARIES = ("fiber_runtime", "fiber_rpc", "raft_core")
# A public path can re-export an item of a hidden module, so the JSON needs the hidden items.
FLAGS = "-Zunstable-options --output-format json --document-hidden-items --cap-lints allow"


def variant(value: Json) -> tuple[str, Json]:
    """Splits a serialized Rust enum into its tag and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def cargo(checkout: Path, *arguments: str) -> list[Json]:
    """Runs Cargo and returns its JSON messages."""
    environment = os.environ | {"RUSTDOC": str(HERE / "rustdoc-json"), "RUSTDOCFLAGS": FLAGS}
    done = subprocess.run(["cargo", *arguments], cwd=checkout, env=environment, stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        sys.exit(f"cargo {arguments[0]} failed")
    return [json.loads(line) for line in done.stdout.splitlines()]


@dataclass
class Item:
    """An item, and the crate in which its IDs are valid."""

    crate: Json
    id: int

    def __post_init__(self) -> None:
        self.json = self.crate["index"][str(self.id)]
        self.kind, self.inner = variant(self.json["inner"])
        self.name = self.json["name"]
        self.is_hidden = {"other": "#[doc(hidden)]"} in self.json["attrs"]

    def visible(self, ids: list[int | None]) -> list[Item]:
        items = (Item(self.crate, each) for each in ids if each is not None)
        return [item for item in items if not item.is_hidden]

    def parts(self) -> list[Item]:
        """Returns the public fields or variants."""
        shape = variant(self.inner["kind"])[1] if "kind" in self.inner else self.inner
        if not isinstance(shape, dict):
            shape = {"fields": shape or []}
        return self.visible(shape["variants" if self.kind == "enum" else "fields"])

    def members(self) -> list[Item]:
        """Returns the fields, variants and associated items, without those of trait impls."""
        if self.kind in ("trait", "impl"):
            return self.visible(self.inner["items"])
        if self.kind in ("struct", "union", "enum", "variant"):
            inherent = [impl for impl in self.visible(self.inner.get("impls", [])) if not impl.inner["trait"]]
            return self.parts() + [member for impl in inherent for member in impl.members()]
        return []


class Workspace:
    """The JSON of the libraries and the `kv-*` crates of a checkout."""

    def __init__(self, checkout: Path) -> None:
        [metadata] = cargo(checkout, "metadata", "--no-deps", "--format-version=1")
        names = [it["name"] for it in metadata["packages"] if Path(it["manifest_path"]).parents[1].name == "crates"]
        # The packages of the step `docs` of .ci/run. Another choice gives the dependencies other features, and compiles them again.
        selection = ["--quiet", "--locked", "--lib", *(f"--package={name}" for name in names)]
        cargo(checkout, "doc", "--no-deps", *selection)
        documented = [*LIBRARIES, *(name.replace("-", "_") for name in names if name.startswith("kv-"))]
        self.crates = {name: json.loads(Path(metadata["target_directory"], "doc", f"{name}.json").read_bytes()) for name in documented}

    def target(self, use: Item) -> Item:
        """Returns the item that `use` re-exports, or `use` itself if that item is in a crate that is not followed."""
        if str(use.inner["id"]) in use.crate["index"]:
            return Item(use.crate, use.inner["id"])
        wanted = use.crate["paths"][str(use.inner["id"])]
        crate = None if wanted["path"][0] in LIBRARIES else self.crates.get(wanted["path"][0])
        if crate is None and not use.inner["is_glob"]:
            return use
        for key, found in crate["paths"].items() if crate else ():
            if (found["path"], found["kind"]) == (wanted["path"], wanted["kind"]):
                return Item(crate, int(key))
        sys.exit(f"cannot follow the re-export of {use.inner['source']}")

    def exports(self, module: Item) -> dict[tuple[str, bool], Item]:
        """Returns the items of a module, by their name and whether they are values. A name shadows that of a glob."""
        named = {}
        globbed: dict[tuple[str, bool], Item] = {}
        for item in module.visible(module.inner["variants" if module.kind == "enum" else "items"]):
            target = self.target(item) if item.kind == "use" else item
            if item.kind == "use" and item.inner["is_glob"]:
                globbed |= self.exports(target)
            elif not target.is_hidden:
                named[item.name or item.inner["name"], target.kind in ("function", "constant", "static")] = target
        return globbed | named

    def walk(self, path: str, module: Item | None = None) -> Iterator[tuple[str, Item]]:
        """Yields each public path of a crate or module, with its item."""
        module = module or Item(self.crates[path], self.crates[path]["root"])
        for (name, _), item in sorted(self.exports(module).items()):
            yield f"{path}::{name}", item
            if item.kind == "module":
                yield from self.walk(f"{path}::{name}", item)
