"""Finds the programs of a benchmark. Builds those of this repository, and installs rivals from conda-forge into the user's cache."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness import Failure

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "moon"


class Programs:
    """The optimised programs of this repository. Each group of them is built once, when it is first needed."""

    def __init__(self, directory: Path | None, may_build: bool) -> None:
        self.directory = directory and directory.resolve()
        self.may_build = may_build
        self.built: set[tuple[str, ...]] = set()

    def own(self, name: str) -> Path:
        """Returns kvserver or kv_bench."""
        return self.find(ROOT, "dist", name, "-p", "kvserver", "-p", "moon-bench", "--bin", "kvserver", "--bin", "kv_bench")

    def peer(self, name: str) -> Path:
        """Returns a program of the workspace `bench/peers`."""
        return self.find(ROOT / "bench/peers", "release", name, "-p", name)

    def find(self, workspace: Path, profile: str, name: str, *selection: str) -> Path:
        build = ("cargo", "build", "--quiet", "--profile", profile, *selection)
        if self.may_build and build not in self.built:
            if subprocess.run(build, cwd=workspace, check=False).returncode:
                raise Failure(f"{name} does not build")
            self.built.add(build)
        program = (self.directory or workspace / os.environ.get("CARGO_TARGET_DIR", "target") / profile) / name
        if not program.exists():
            raise Failure(f"{program} is missing; `{' '.join(build)}` in {workspace} builds it")
        return program


def installed(name: str, debian_package: str) -> Path:
    """Returns a program on the PATH."""
    found = shutil.which(name)
    if not found:
        raise Failure(f"{name} is not installed (Debian: {debian_package})")
    return Path(found)


def valkey(name: str) -> Path:
    """Returns valkey-server or valkey-benchmark."""
    return from_conda_forge("valkey-server=9.1", "VALKEY_DIR") / name


def redis6() -> Path:
    return from_conda_forge("redis-server=6.2", "REDIS6_DIR") / "redis-server"


def redis8() -> Path:
    return from_conda_forge("redis-server=8.8", "REDIS8_DIR") / "redis-server"


def seaweedfs() -> Path:
    return from_conda_forge("seaweedfs=4.18", "SEAWEEDFS_DIR", "weed") / "weed"


def from_conda_forge(package: str, variable: str, program: str = "") -> Path:
    """Returns the directory with the programs of a package: the one that the environment variable names, or one in the cache."""
    if os.environ.get(variable):
        return Path(os.environ[variable]).resolve()
    prefix = CACHE / package.replace("=", "-")
    if not (prefix / "bin" / (program or package.partition("=")[0])).exists():
        advice = f"install micromamba, or set {variable} to a directory with its programs"
        if not shutil.which("micromamba"):
            raise Failure(f"{package} is not installed: {advice}")
        print(f"installing {package} from conda-forge into {prefix}", file=sys.stderr)
        install = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(prefix), "--channel", "conda-forge", package]
        if subprocess.run(install, stdout=sys.stderr, check=False).returncode:
            raise Failure(f"micromamba cannot install {package}: set {variable} to a directory with its programs")
    return prefix / "bin"


def version(program: Path) -> str:
    """Returns the major and minor version that a program reports."""
    found = re.search(r"\d+\.\d+", output(program, "--version"))
    return found[0] if found else "?"


def output(*command: object, timeout: float | None = None) -> str:
    """Runs a command to its end, and returns what it prints."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        raise Failure(f"{Path(words[0]).name} timed out after {timeout:.0f} s") from None
    if done.returncode:
        reason = done.stderr.strip() or done.stdout.strip()
        raise Failure(f"{Path(words[0]).name} failed with status {done.returncode}: {reason[-1000:]}")
    return done.stdout
