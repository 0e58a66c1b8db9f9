"""The common options of the scripts, and the frame of a run."""

import argparse
import contextlib
import os
import platform
import re
import resource
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from harness import Failure
from harness.programs import Programs

STARTED = time.monotonic()
EPILOG = """\
Tables go to standard output as Markdown, and progress to standard error. The servers keep their files in a temporary directory that
is removed at the end. TMPDIR selects its disk."""


def parser(description: str | None, rounds: int | None = None, seconds: float | None = None) -> argparse.ArgumentParser:
    """Returns a parser with the common options. `rounds` and `seconds` are defaults; without one, the option is left out."""
    options = argparse.ArgumentParser(description=description, epilog=EPILOG, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = options.add_argument
    add("-n", "--no-build", action="store_true", help="take the programs in the target directory as they are")
    add("-p", "--programs", type=Path, metavar="DIR", help="take kvserver, kv_bench and the peers from DIR, and build nothing")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="a line for the conf file of kvserver")
    if rounds:
        add("-r", "--rounds", type=positive, default=rounds, help="runs for each median (%(default)s)")
    if seconds:
        kind = positive if isinstance(seconds, int) else duration
        add("-s", "--seconds", type=kind, default=seconds, help="length of a run (%(default)s)")
    return options


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is less than 1")
    return int(text)


def duration(text: str) -> float:
    if not float(text) > 0:
        raise argparse.ArgumentTypeError(f"{text} is not above 0")
    return float(text)


def size(text: str) -> int:
    """Returns the bytes of a size such as 300MB or 1.5GiB."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?) ?([KMGT]?)(i?)B?", text, re.IGNORECASE)
    if not found or not float(found[1]):
        raise argparse.ArgumentTypeError(f"{text} is not a size such as 300MB or 10GiB")
    return int(float(found[1]) * (1024 if found[3] else 1000) ** ["", *"KMGT"].index(found[2].upper()))


def numbers(text: str) -> list[int]:
    return [positive(number) for number in text.split(",")]


def other_build(text: str) -> tuple[str, Path]:
    label, _, program = text.partition("=")
    if not label or not Path(program).is_file():
        raise argparse.ArgumentTypeError(f"expected LABEL=PROGRAM with a program that exists, got {text}")
    return label, Path(program).resolve()


def select(what: str, chosen: list[str], known: list[str]) -> list[str]:
    """Returns the chosen names in the order of `known`, or all if none is chosen."""
    for name in chosen:
        if name not in known:
            raise Failure(f"there is no {what} {name}; choose from: {' '.join(known)}")
    return [name for name in known if name in chosen or not chosen]


def progress(text: str) -> None:
    # One string, because threads share the output.
    print(f"[{time.monotonic() - STARTED:4.0f} s] {text}\n", end="", file=sys.stderr, flush=True)


def machine() -> str:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    cpus = f"{len(os.sched_getaffinity(0))} x {model[1] if model else platform.machine()}"
    return f"{cpus}, Linux {platform.release()}, load average {os.getloadavg()[0]:.2f} at the start."


class Session(contextlib.ExitStack):
    """One run of a script. When it ends, its servers stop and its directory is removed."""

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__()
        self.options = options
        self.programs = Programs(options.programs, may_build=not (options.no_build or options.programs))
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="moon-bench-")))


def run(main: Callable[[Session], None], options: argparse.Namespace) -> None:
    """Calls `main`, and cleans up after a failure or a signal, too."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    try:
        with Session(options) as session:
            print(machine(), flush=True)
            main(session)
    except (Failure, OSError) as failure:
        sys.exit(f"{sys.argv[0]}: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
    progress("done")
