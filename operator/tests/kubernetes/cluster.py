"""kubectl, and a MoonCluster as its user sees it."""

import base64
import json
import subprocess
import time
from collections.abc import Callable
from typing import Any, TypeVar

from load import Redis, Refused

T = TypeVar("T")


def run(*command: str, text: str | None = None) -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=180)
    if done.returncode:
        raise Refused(f"{' '.join(command)}: {done.stderr or done.stdout}")
    return done.stdout


def kubectl(*arguments: str) -> str:
    return run("kubectl", *arguments)


def get(*arguments: str) -> Any:
    return json.loads(kubectl("get", *arguments, "-o", "json"))


def apply(manifest: dict[str, Any], *flags: str) -> None:
    run("kubectl", "apply", "-f", "-", *flags, text=json.dumps(manifest))


def until(what: str, look: Callable[[], T | None], seconds: float = 150) -> T:
    """Returns the first true result of `look`."""
    end, problem = time.monotonic() + seconds, ""
    while time.monotonic() < end:
        try:
            if result := look():
                return result
        except (OSError, Refused) as error:
            problem = f": {error}"
        time.sleep(0.5)
    raise AssertionError(f"timed out waiting until {what}{problem}")


def throughout(what: str, seconds: float, holds: Callable[[], bool]) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert holds(), f"it does not stay true that {what}"
        time.sleep(0.5)


def refusal(action: Callable[[], object]) -> str:
    try:
        action()
    except Refused as error:
        return str(error)
    raise AssertionError("it was not refused")


class Moon:
    """One resource in the namespace `default`."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.selector = f"app.kubernetes.io/instance={name},moon.internal/shard"

    def manifest(self, **spec: object) -> dict[str, Any]:
        return {"apiVersion": "moon.internal/v1alpha1", "kind": "MoonCluster", "metadata": {"name": self.name}, "spec": spec}

    def patch(self, *flags: str, **spec: object) -> None:
        kubectl("patch", "mooncluster", self.name, "--type=merge", "-p", json.dumps({"spec": spec}), *flags)

    def status(self) -> dict[str, Any]:
        """The status, if it is about the present spec."""
        resource = get("mooncluster", self.name)
        status = resource.get("status", {})
        is_current = any(it["observedGeneration"] == resource["metadata"]["generation"] for it in status.get("conditions", []))
        return status if is_current else {}

    def condition(self, name: str) -> dict[str, str]:
        return next((it for it in self.status().get("conditions", []) if it["type"] == name), {})

    def settle(self, pods: int, shards: int = 1) -> dict[str, Any]:
        """Waits until the operator has nothing to do, and returns the status."""

        def look() -> dict[str, Any] | None:
            status = self.status()
            found = [status.get(key) for key in ("step", "readyPods", "shardCount")]
            return status if found == ["", f"{pods}/{pods}", shards] else None

        return until(f"{self.name} has {pods} pods in {shards} shard(s) and no step", look)

    def events(self) -> list[tuple[str, str]]:
        """Reasons and messages. The names of the events have their order."""
        uid = get("mooncluster", self.name)["metadata"]["uid"]
        return [(it["reason"], it["message"]) for it in get("events", f"--field-selector=involvedObject.uid={uid}")["items"]]

    def uids(self, kind: str) -> dict[str, str]:
        return {it["metadata"]["name"]: it["metadata"]["uid"] for it in get(kind, "-l", self.selector)["items"]}

    def password(self) -> str:
        return base64.b64decode(get("secret", f"{self.name}-credentials")["data"]["password"]).decode()

    def client(self, service: str = "", port: int = 6379) -> Redis:
        return until(f"{self.name}{service} answers", lambda: Redis(f"{self.name}{service}.default.svc", self.password(), port))

    def kvctl(self, *arguments: str) -> str:
        return kubectl("exec", f"{self.name}-s0-0", "--", "kvctl", "-f", "/etc/kvserver/kv.conf", *arguments)

    def standings(self) -> list[str]:
        return [member["standing"] for member in json.loads(self.kvctl("--json", "member", "list"))["members"]]
