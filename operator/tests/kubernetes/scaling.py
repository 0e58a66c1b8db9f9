"""Changes of the number of shards."""

import statistics
import time

from cluster import DELAYS, Moon, apply, get, kubectl, read, throughout, until
from load import Redis, traffic
from metrics import WINDOW_SECONDS, resource_metrics

# A write that costs the leader of its shard far more CPU time than the followers. It must also outweigh the heartbeats
# and the scrapes on a fast machine, because a second shard does not halve their cost.
SCRIPT = "local sum = 0 for n = 1, 1000000 do sum = sum + n % 7 end return redis.call('SET', KEYS[1], sum)"


def hpa() -> None:
    """The HPA controller sees the same CPU use before and after a failover, and adds a shard when that is above its target."""
    moon = Moon("scaled")
    moon.create(voters=3)
    moon.settle(3)

    def aim_at(millicores: float) -> None:
        metric = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": f"{millicores:.0f}m"}}}
        target = {"apiVersion": "moon.internal/v1alpha1", "kind": "MoonCluster", "name": moon.name}
        spec = {"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": 2, "metrics": [metric]}
        apply({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": moon.name}, "spec": spec})

    def current() -> int:
        status = read(f"/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/{moon.name}")["status"]
        [metric] = status.get("currentMetrics") or [{}]
        value = metric.get("resource", {}).get("current", {}).get("averageValue", "0")
        return int(value[:-1]) if value.endswith("m") else 1000 * int(value)

    def signal_with_leader(node: int) -> float:
        moon.kvctl("transfer", str(node))
        until(f"node {node} leads", lambda: moon.status()["leaders"] == f"scaled-s0-{node}")
        # The window of the metric, and two periods of the controller.
        time.sleep(WINDOW_SECONDS + 4)
        readings = []
        for _ in range(3):
            readings.append(until("the HPA has a metric", current))
            time.sleep(2)
        return statistics.median(readings)

    moon.client()
    with resource_metrics(moon), traffic(moon.host, moon.password(), [("EVAL", SCRIPT, 1, key) for key in "abcd"], period=0.5):
        aim_at(100_000)
        until("the HPA has a metric", current)
        first, second = signal_with_leader(0), signal_with_leader(1)
        print(f"kubernetes: the HPA sees {first}m CPU while node 0 leads, and {second}m while node 1 leads")
        assert 2 / 3 < second / first < 3 / 2, "a failover has moved the signal"
        assert moon.resource()["spec"]["shards"] == 1
        aim_at(0.7 * second)
        until("the HPA adds a shard", lambda: moon.resource()["spec"]["shards"] == 2)
        assert [shard["slots"] for shard in moon.settle(6, shards=2)["shards"]] == [8192, 8192]
        until("two shards share the load", lambda: 0 < current() < 0.8 * second)
        kubectl("delete", "hpa", moon.name)
    moon.delete()


def sharding_guard() -> None:
    """Autoscaling does not turn sharding on while a transaction spans slots, unless the resource allows it."""
    moon = Moon("guarded")
    transaction = [("MULTI",), ("SET", "a", 1), ("SET", "b", 2), ("EXEC",)]
    moon.create()
    client = moon.client()
    client.pipeline(transaction)
    moon.patch(autoscaling={"shards": {"max": 2, "writesPerSecond": 100}, **DELAYS, "scaleDownAfterSeconds": 600})
    with traffic(moon.host, moon.password(), [("INCR", f"visits:{n}") for n in range(40)]):
        moon.reports("ScalingLimited", "True", "CrossSlotCommands")
        throughout("the transaction works", 2 * DELAYS["scaleUpAfterSeconds"], lambda: client.pipeline(transaction)[-1] == ["OK", "OK"])
        assert len(moon.uids("pods")) == 1
        moon.patch(sharding=True)
        moon.settle(2, shards=2)
    kubectl("delete", "mooncluster", moon.name)


def drain() -> None:
    """A removed shard leaves the services. It serves its clients for more than a minute after its last slot, and stops when they go."""
    moon = Moon("drained")
    moon.create(shards=2)
    moon.settle(2, shards=2)
    address = get("pod", "drained-s1-0")["status"]["podIP"]
    client = Redis(address, moon.password(), 21930)
    client.pipeline([("SET", n, n) for n in range(50)])
    moon.patch(shards=1)
    until("shard 0 has all slots", lambda: any(shard.get("slots") == 16384 for shard in moon.status().get("shards", [])))
    [endpoints] = get("endpointslices", "-l", f"kubernetes.io/service-name={moon.name}")["items"]
    assert [it["targetRef"]["name"] for it in endpoints["endpoints"]] == ["drained-s0-0"]
    throughout("the removed shard serves", 65, lambda: client.pipeline([("GET", n) for n in range(50)]) == [str(n) for n in range(50)])
    client.close()
    moon.settle(1)
    until("the removed shard stops", lambda: len(moon.uids("pods")) == 1)
    assert "data-drained-s1-0" in moon.uids("pvc"), "the volumes of a removed shard are kept"
    kubectl("delete", "mooncluster", moon.name)
