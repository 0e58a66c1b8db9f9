"""Runs applications for `run.py`, each on a thread of its own.

An application is a class with the methods `step(number)` and `check(steps)`. A step that fails is retried, as a user
retries a request, so it must be safe to retry. A failed assertion is never retried, and with the environment variable
NO_ERRORS nothing is. At the end `check` compares what is stored with what was acknowledged. It may return a remark for
the output.
"""

import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

# How long a step may fail, in seconds.
PATIENCE = 60


class Application(threading.Thread):
    """Repeats the steps of an application until it is told to stop."""

    stopping = threading.Event()

    def __init__(self, kind: type) -> None:
        super().__init__(name=f"python {kind.__name__}")
        self.kind, self.steps, self.repeated, self.has_passed = kind, 0, 0, False
        self.report(f" {self.steps}")

    def run(self) -> None:
        try:
            application = self.patiently(self.kind)
            while not self.stopping.is_set():
                self.patiently(application.step, self.steps)
                self.steps += 1
                self.report(f" {self.steps}")
                time.sleep(0.04)
            remark = self.patiently(application.check, self.steps) or "nothing lost"
            self.report(f": {self.steps} steps, {self.repeated} repeated, {remark}.")
            self.has_passed = True
        except Exception as error:  # noqa: BLE001
            self.report(f" failed after {self.steps} steps: {error!r}")

    def report(self, text: str) -> None:
        # One string, because the threads share the output.
        print(f"{self.name}{text}\n", end="", flush=True)

    def patiently(self, action: Callable[..., Any], *arguments: int) -> Any:
        end = time.monotonic() + PATIENCE
        while True:
            try:
                return action(*arguments)
            except AssertionError:
                raise
            except Exception:
                if "NO_ERRORS" in os.environ or time.monotonic() > end:
                    raise
                self.repeated += 1
                time.sleep(0.05)


def run(kinds: list[type]) -> None:
    """Runs the applications that the arguments name, or all, until standard input closes. Then exits."""
    by_name = {kind.__name__: kind for kind in kinds}
    applications = [Application(by_name[name]) for name in sys.argv[1:] or by_name]
    for application in applications:
        application.start()
    sys.stdin.read()
    Application.stopping.set()
    for application in applications:
        application.join()
    sys.exit(not all(application.has_passed for application in applications))
