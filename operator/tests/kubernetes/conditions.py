"""What the conditions say when something is wrong."""

import base64
import json

from cluster import IMAGE, Moon, get, kubectl, refusal, secret, throughout, until


def blind() -> None:
    """An operator that cannot look at a serving cluster says `Unknown` with the cause, and still counts the pods."""
    moon = Moon("blind")
    secret("blind-password", {"password": "first"})
    moon.create(passwordSecret="blind-password")
    moon.settle(1)
    client, containers = moon.client(), moon.containers()

    other = {"data": {"cluster-secret": base64.b64encode(b"another secret, which is long enough").decode()}}
    kubectl("patch", "secret", "blind-credentials", "-p", json.dumps(other))
    moon.reports("Ready", "Unknown", "NoAccess")
    throughout("the cluster serves", 5, lambda: client.call("SET", "a", "1") == "OK" and moon.condition("Ready")["status"] == "Unknown")
    assert moon.containers() == containers
    moon.consent(moon.condition("Ready"), "restart")
    moon.reports("Ready", "True")
    assert moon.containers() != containers and moon.client().call("GET", "a") == "1"

    kubectl("delete", "secret", "blind-password")
    moon.reports("Ready", "Unknown", "SecretUnusable", "blind-password")
    kubectl("delete", "pod", "blind-s0-0")
    until("the pod is missed", lambda: moon.status()["readyPods"] == "0/1")
    assert moon.condition("Ready")["status"] != "True"
    secret("blind-password", {"password": "first"})
    moon.reports("Ready", "True")
    assert "NoMajority" not in [reason for reason, _ in moon.events()]
    kubectl("delete", "mooncluster", moon.name)


def low_limit() -> None:
    """A memory limit below the data is held back. If a person insists, the conditions say that writes are refused."""
    moon = Moon("limited")
    moon.create(resources={"limits": {"memory": "1Gi"}})
    moon.settle(1)
    client, containers = moon.client(), moon.containers()
    for n in range(40):
        client.call("SET", n, "x" * 1_000_000)
    moon.patch(resources={"limits": {"memory": "256Mi"}})
    held = moon.reports("Stalled", "True", "MemoryBelowData")
    throughout("the node runs on", 5, lambda: client.call("SET", "a", "1") == "OK" and moon.containers() == containers)
    assert "256Mi" not in json.dumps(get("statefulset", "limited-s0")["spec"]), "a pod that restarts keeps its limit"
    assert moon.condition("Ready")["status"] == "True"

    moon.consent(held, "shrink")
    moon.reports("MemoryPressure", "True", "OutOfMemory")
    moon.reports("Ready", "False", "OutOfMemory")
    moon.reports("Degraded", "True")
    assert "OOM" in refusal(lambda: moon.client().call("SET", "b", "1"))
    moon.patch(resources={"limits": {"memory": "1Gi"}})
    moon.reports("Ready", "True")
    moon.reports("MemoryPressure", "False")
    assert moon.client().pipeline([("SET", "b", "1"), ("DBSIZE",)]) == ["OK", 42]
    kubectl("delete", "mooncluster", moon.name)


def waiting_pod() -> None:
    """The status says why a pod waits, and `Stalled` follows after the deadline. A corrected resource gets out of it."""
    moon = Moon("waiting")
    moon.create(nodeSelector={"disk": "none"}, progressDeadlineSeconds=10)
    moon.reports("Progressing", "True", "Unschedulable", "node affinity/selector")
    moon.reports("Stalled", "True", "DeadlineExceeded")
    moon.patch(nodeSelector=None)
    moon.settle(1)
    moon.reports("Stalled", "False")

    # The image is not pulled, so nothing asks a registry.
    never = {"spec": {"containers": [{"name": "kvserver", "imagePullPolicy": "Never"}]}}
    moon.patch(image="kvserver:mistyped", podTemplate=never)
    moon.reports("Progressing", "True", "ErrImageNeverPull")
    moon.reports("Ready", "False")
    moon.reports("Stalled", "True", "DeadlineExceeded", "kvserver:mistyped")
    moon.patch(image=IMAGE)
    moon.settle(1)
    moon.reports("Stalled", "False")
    kubectl("delete", "mooncluster", moon.name)
