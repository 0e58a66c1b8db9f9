"""The life of the cluster `demo`. All parts but `create` run under a checked load."""

from functools import partial

from cluster import DELAYS, IMAGE, PATIENCE_SECONDS, Moon, apply, claim, get, kill, kill_operator, kubectl, refusal, run, throughout, until
from load import Redis, traffic

demo = Moon("demo")


def create() -> None:
    """Ten lines give a cluster with a password, and services for three kinds of clients."""
    kubectl("apply", "-f", "packaging/operator/example.yaml")
    status = demo.settle(3)
    assert len(status["clusterNumber"]) == 16 and demo.condition("Ready")["status"] == "True", status
    assert demo.client().call("SET", "greeting", "hello") == "OK"
    assert "NOAUTH" in refusal(lambda: Redis("demo.default.svc", "").call("GET", "greeting"))
    host, port = demo.client("-sentinel", 26379).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "demo")
    assert Redis(host, demo.password(), int(port)).call("GET", "greeting") == "hello"
    [[first, last, [host, port, *_], *_]] = demo.client("-cluster").call("CLUSTER", "SLOTS")
    assert (first, last) == (0, 16383) and ".default.svc" in host, host
    assert Redis(host, demo.password(), port).call("GET", "greeting") == "hello"


def refuse() -> None:
    """The API server refuses impossible values."""
    wrong: list[tuple[dict[str, object], str]] = [
        ({"voters": 2}, "1, 3, 5 or 7"),
        ({"resources": {"limits": {"memory": "1GB"}}}, "memory"),
        ({"settings": {"max_memory": "8GiB"}}, "limit"),
        ({"shards": 0}, "greater than or equal to 1"),
        ({"storage": {"size": "1Gi"}}, "cannot shrink"),
        ({"storage": {"className": "other"}}, "cannot change"),
        ({"tls": {"secret": "tls"}}, "turned on or off"),
        ({"settings": {"password": "x"}}, "the operator sets it"),
        ({"settings": {"node0ip": "x"}}, "the operator sets it"),
        ({"restore": {"claim": "backups", "files": ["a"]}}, "only a new cluster"),
        ({"autoscaling": {"shards": {"min": 3, "max": 2}}}, "must not exceed"),
        ({"autoscaling": {"shards": {"max": 2}}, "resources": None, "settings": None}, "needs writesPerSecond"),
    ]
    for spec, words in wrong:
        said = refusal(partial(demo.patch, "--dry-run=server", **spec))
        assert words in said, said
    assert "DNS label" in refusal(lambda: apply(Moon("a.b").manifest(image=IMAGE), "--dry-run=server"))


def upgrade() -> None:
    """A setting that does not start costs one pod. A new image reaches the leader last, also if the operator is killed."""
    leader, pods, known = demo.settle(3)["leaders"], demo.uids("pods"), len(demo.events())
    demo.patch(settings={"no_such_key": 1})
    until("a pod fails", lambda: "unknown key no_such_key" in kubectl("get", "pods", "-o", "json"))
    assert len(pods.items() & demo.uids("pods").items()) == 2

    run("ctr", "-n", "k8s.io", "images", "tag", "--force", f"docker.io/library/{IMAGE}", "docker.io/library/kvserver:next")
    claim("backups")
    settings = {"no_such_key": None, "max_memory": "16MiB"}
    demo.patch(image="kvserver:next", settings=settings, zones=["a"], backups={"claim": "backups", "intervalSeconds": 20, "keep": 100})

    def steps() -> list[str]:
        return [message for reason, message in demo.events()[known:] if reason in ("RestartPod", "TransferLeadership")]

    until("the second follower restarts", lambda: len(steps()) >= 3)
    kill_operator()
    until("all pods are new", lambda: not pods.items() & demo.uids("pods").items())
    demo.settle(3)
    *_, transfer, last = steps()
    assert "the leader" in transfer and f"restarting node {leader[-1]}" in last, steps()
    assert {pod["spec"]["containers"][0]["image"] for pod in get("pods", "-l", demo.selector)["items"]} == {"kvserver:next"}
    assert demo.client().call("CONFIG", "GET", "maxmemory") == ["maxmemory", str(16 << 20)]


def rollout_restart() -> None:
    """`kubectl rollout restart` restarts each pod once."""
    demo.settle(3)
    pods, known = demo.uids("pods"), len(demo.events())
    kubectl("rollout", "restart", "statefulset/demo-s0")
    until("all pods are new", lambda: not pods.items() & demo.uids("pods").items())
    demo.settle(3)
    assert [reason for reason, _ in demo.events()[known:]].count("RestartPod") == 3, demo.events()[known:]


def drop_status() -> None:
    """The status is removed, and then the resource without its objects. The operator adopts the pods, which serve all the time."""
    before, containers = demo.settle(3), demo.containers()
    kubectl("patch", "mooncluster", "demo", "--subresource=status", "--type=json", "-p", '[{"op": "remove", "path": "/status"}]')
    assert demo.settle(3)["shards"] == before["shards"]
    spec = demo.resource()["spec"]
    kubectl("delete", "mooncluster", "demo", "--cascade=orphan")
    apply(demo.manifest(**spec))

    def serves() -> bool:
        return bool(Redis(demo.host, demo.password()).call("GET", "greeting") == "hello")

    throughout("new connections are served", 6, serves)
    assert demo.settle(3)["shards"] == before["shards"] and demo.containers() == containers
    demo.reports("Ready", "True")
    assert [it["uid"] for it in get("statefulset/demo-s0")["metadata"]["ownerReferences"]] == [demo.resource()["metadata"]["uid"]]


def kill_leader() -> None:
    """The leader's process is killed, and its pod is deleted."""
    leader = demo.settle(3)["leaders"]
    kill(get("pod", leader))
    kubectl("delete", "pod", leader)
    until("another node leads", lambda: demo.status()["leaders"] not in (leader, "none"))
    demo.settle(3)


def lose_volume() -> None:
    """The claim of the leader is deleted. Then all volumes grow."""
    before = demo.settle(3)
    name = f"data-{before['leaders']}"
    uid = demo.uids("pvc")[name]
    kubectl("delete", "pvc", name, "--wait=false")
    until("there is a new claim", lambda: demo.uids("pvc").get(name, uid) != uid)
    assert demo.settle(3)["clusterNumber"] == before["clusterNumber"] and demo.standings() == ["voter"] * 3
    demo.patch(storage={"size": "8Gi"})

    def sizes() -> set[str]:
        return {it["spec"]["resources"]["requests"]["storage"] for it in get("pvc", "-l", demo.selector)["items"]}

    until("the claims have grown", lambda: sizes() == {"8Gi"})


def members() -> None:
    """Five voters, then three and a read replica. The first pods keep running."""
    pods = demo.uids("pods")
    demo.patch(voters=5)
    demo.settle(5)
    assert demo.standings() == ["voter"] * 5
    demo.kvctl("transfer", "4")
    demo.patch(voters=3, readReplicas=1)
    demo.settle(4)
    assert demo.standings() == ["voter"] * 3 + ["learner"]
    demo.patch(readReplicas=0)
    demo.settle(3)
    assert demo.uids("pods") == pods and len(demo.uids("pvc")) == 3


def reads() -> None:
    """Reads add a read replica, which goes when they end."""
    demo.patch(autoscaling={"readReplicas": {"max": 1, "readsPerSecond": 100}, **DELAYS})
    with traffic("demo.default.svc", demo.password(), [("GET", "greeting")] * 100):
        demo.settle(4)
        assert demo.standings() == ["voter"] * 3 + ["learner"]
    demo.settle(3)
    demo.patch(autoscaling=None)


def hot_slot() -> None:
    """Writes to one slot are reported, and add no shard."""
    demo.patch(sharding=True, autoscaling={"shards": {"max": 2, "writesPerSecond": 400}, **DELAYS})
    until("sharding is on", lambda: any(reason == "EnableSharding" for reason, _ in demo.events()))
    slot = demo.client("-cluster").call("CLUSTER", "KEYSLOT", "hot")
    with traffic("demo.default.svc", demo.password(), [("INCR", "hot")] * 200):
        until("the slot is reported", lambda: f"slot {slot} " in demo.condition("ScalingLimited").get("message", ""))
        throughout("there is one shard", 2 * DELAYS["scaleUpAfterSeconds"], lambda: len(demo.status()["shards"]) == 1)
    demo.patch(autoscaling=None)


def memory() -> None:
    """Data adds a shard, which goes when the data is deleted. The operator is killed in both directions."""
    keys = [f"fill:{n}" for n in range(1600)]
    demo.patch(settings={"max_memory": "16MiB"})
    demo.settle(3)
    known = len(demo.events())
    demo.patch(drainSeconds=60, autoscaling={"shards": {"max": 2}, **DELAYS})
    client = demo.client()
    for first in range(0, len(keys), 20):
        client.pipeline([("SET", key, key.ljust(8000)) for key in keys[first : first + 20]])

    def has_had(step: str) -> bool:
        return any(reason == step for reason, _ in demo.events()[known:])

    until("slots move to a second shard", lambda: has_had("Rebalance"))
    kill_operator()
    status = demo.settle(6, shards=2)
    assert [shard["slots"] for shard in status["shards"]] == [8192, 8192], status
    print(kubectl("get", "mooncluster", "-o", "wide"))
    assert client.pipeline([("GET", key) for key in keys]) == [key.ljust(8000) for key in keys]
    slot = demo.client("-cluster").call("CLUSTER", "KEYSLOT", keys[0])
    for first, last, (host, port, *_), *_ in demo.client("-cluster").call("CLUSTER", "SLOTS"):
        node = Redis(host, demo.password(), port)
        exists = partial(node.call, "EXISTS", keys[0])
        assert exists() == 1 if first <= slot <= last else "MOVED" in refusal(exists)

    client.pipeline([("DEL", key) for key in keys])
    until("the slots move back", lambda: has_had("DrainShard"))
    kill_operator()
    [shard] = demo.settle(3, seconds=PATIENCE_SECONDS + 60)["shards"]
    assert shard["slots"] == 16384 and len(demo.uids("pods")) == 3
    assert f"data-demo-s{status['shards'][1]['id']}-0" in demo.uids("pvc"), "the volumes of a removed shard are kept"
    demo.patch(autoscaling=None)
