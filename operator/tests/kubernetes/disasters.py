"""Lost volumes that the operator does not replace on its own."""

import re

from cluster import Moon, kubectl, throughout, until


def stop(moon: Moon, shard: int) -> None:
    moon.patch(paused=True)
    until("the operator pauses", lambda: moon.status().get("step") == "paused")
    moon.kubectl("scale", f"statefulset/{moon.name}-s{shard}", "--replicas=0")
    until("the pods are gone", lambda: not any(name.startswith(f"{moon.name}-s{shard}-") for name in moon.uids("pods")))


def lose(moon: Moon, shard: int, *nodes: int) -> None:
    stop(moon, shard)
    moon.kubectl("delete", "pvc", *(f"data-{moon.name}-s{shard}-{node}" for node in nodes))
    moon.patch(paused=False)


def three_voters(moon: Moon) -> str:
    """Creates a cluster whose nodes all have one key, and returns its ID."""
    moon.create(voters=3)
    number = str(moon.settle(3)["clusterNumber"])
    assert moon.client().call("SET", "greeting", "hello") == "OK"
    return number


def lose_majority() -> None:
    """Two of three volumes are lost. The operator reports that, and recovers the survivor only with consent."""
    moon = Moon("minority")
    number = three_voters(moon)
    lose(moon, 0, 0, 2)
    condition = moon.reports("Ready", "False", "NoMajority", "allow=recover-")
    claims = moon.uids("pvc")
    throughout("nothing is repaired", 5, lambda: moon.status()["leaders"] == "none" and moon.uids("pvc") == claims)
    moon.consent(condition, "recover")
    assert moon.settle(3)["clusterNumber"] != number and moon.standings() == ["voter"] * 3
    assert moon.uids("pvc")["data-minority-s0-1"] == claims["data-minority-s0-1"]
    assert moon.client().call("GET", "greeting") == "hello"
    kubectl("delete", "mooncluster", moon.name)


def recover_by_hand() -> None:
    """A person recovers node 0, as docs/operate/kubernetes-recovery.md says."""
    kubectl("create", "namespace", "by-hand")
    moon = Moon("demo", "by-hand")
    number = three_voters(moon)
    stop(moon, 0)
    moon.kubectl("apply", "-f", "packaging/operator/recover.yaml")
    moon.kubectl("wait", "pod/recover", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
    moon.kubectl("delete", "pod/recover", "pvc/data-demo-s0-1", "pvc/data-demo-s0-2")
    moon.patch(paused=False)
    [found] = set(re.findall(r"\b[0-9a-f]{16}\b", moon.reports("Ready", "False", "OtherCluster")["message"])) - {number}
    moon.kubectl("annotate", "mooncluster", "demo", f"moon.internal/accept-cluster-number={found}")
    assert moon.settle(3)["clusterNumber"] == found and moon.standings() == ["voter"] * 3
    assert moon.client().call("GET", "greeting") == "hello"
    moon.kubectl("delete", "mooncluster", "demo")


def lose_shard() -> None:
    """All volumes of a shard are lost. With consent, its slots return without their keys, and the other shard keeps its keys."""
    moon = Moon("halved")
    moon.create(shards=2)
    moon.settle(2, shards=2)
    moon.client().pipeline([("SET", n, n) for n in range(100)])
    slots = moon.client("-cluster").pipeline([("CLUSTER", "KEYSLOT", n) for n in range(100)])
    kept = {str(n) for n, slot in enumerate(slots) if slot < 8192}
    lose(moon, 1, 0)
    condition = moon.reports("Ready", "False", "ShardLost", "allow=replace-")
    throughout("the shard stays lost", 5, lambda: moon.condition("Ready")["reason"] == "ShardLost")
    moon.consent(condition, "replace")
    assert [shard["slots"] for shard in moon.settle(2, shards=2)["shards"]] == [8192, 8192]
    moon.reports("Ready", "True")
    client = moon.client()
    assert set(client.pipeline([("GET", n) for n in range(100)])) == kept | {None}
    assert client.pipeline([("SET", n, n) for n in range(100)]) == ["OK"] * 100
    kubectl("delete", "mooncluster", moon.name)
