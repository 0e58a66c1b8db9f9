"""The life of a cluster on a real Kubernetes, under a checked load. `.ci/kubernetes` runs it.

    scenario.py [PART...]    the functions of LOADED and AFTERWARDS, by default all. `restore` needs the backups of `upgrade`.

The operator runs as a pod, with the rights that its chart gives it.
"""

import contextlib
import os
import ssl
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from cluster import Moon, apply, get, kubectl, refusal, run, throughout, until
from load import CheckedLoad, Redis, Refused, traffic

LONGEST_PAUSE_SECONDS = 1
LONGEST_RUN_SECONDS = 600
IMAGE = "kvserver:" + run(os.environ["KVSERVER"], "--version").split()[1]
DELAYS = {"scaleUpAfterSeconds": 3, "scaleDownAfterSeconds": 6}
demo = Moon("demo")


def install() -> None:
    kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    kubectl("label", "node", "node0", "topology.kubernetes.io/zone=a")
    chart = ["moon-operator", "packaging/operator/chart", "--namespace=moon-system", "--create-namespace"]
    run("helm", "upgrade", "--install", *chart, "--set=interval=2")
    kubectl("wait", "--for=condition=Established", "crd/moonclusters.moon.internal")
    kubectl("apply", "--dry-run=server", "-f", "packaging/operator/operator.yaml")


def kill_operator() -> None:
    """SIGKILL, and a new pod without the back-off of the kubelet."""
    for pod in get("pods", "-n", "moon-system")["items"]:
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        run("ctr", "-n", "k8s.io", "task", "kill", "--signal", "SIGKILL", container)
        kubectl("delete", "pod", "-n", "moon-system", pod["metadata"]["name"], "--wait=false")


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
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": claim})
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


def kill_leader() -> None:
    """The leader's process is killed, and its pod is deleted."""
    leader = demo.settle(3)["leaders"]
    pod = get("pod", leader)
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    run("ctr", "-n", "k8s.io", "task", "kill", "--signal", "SIGKILL", container)
    kubectl("delete", "pod", leader)
    until("another node leads", lambda: demo.status()["leaders"] not in (leader, "none"))
    demo.settle(3)


def lose_volume() -> None:
    """The claim of the leader is deleted. Then all volumes grow."""
    before = demo.settle(3)
    claim = f"data-{before['leaders']}"
    uid = demo.uids("pvc")[claim]
    kubectl("delete", "pvc", claim, "--wait=false")
    until("there is a new claim", lambda: demo.uids("pvc").get(claim, uid) != uid)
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
    demo.patch(autoscaling={"shards": {"max": 2, "writesPerSecond": 400}, **DELAYS})
    until("sharding is on", lambda: any(reason == "EnableSharding" for reason, _ in demo.events()))
    slot = demo.client().call("CLUSTER", "KEYSLOT", "hot")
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
    demo.patch(autoscaling={"shards": {"max": 2}, **DELAYS})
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
    slot = client.call("CLUSTER", "KEYSLOT", keys[0])
    for first, last, (host, port, *_), *_ in demo.client("-cluster").call("CLUSTER", "SLOTS"):
        node = Redis(host, demo.password(), port)
        exists = partial(node.call, "EXISTS", keys[0])
        assert exists() == 1 if first <= slot <= last else "MOVED" in refusal(exists)

    client.pipeline([("DEL", key) for key in keys])
    until("the slots move back", lambda: has_had("DrainShard"))
    kill_operator()
    [shard] = demo.settle(3)["shards"]
    assert shard["slots"] == 16384 and len(demo.uids("pods")) == 3
    assert f"data-demo-s{status['shards'][1]['id']}-0" in demo.uids("pvc"), "the volumes of a removed shard are kept"
    demo.patch(autoscaling=None)


def certificate(name: str) -> ssl.SSLContext:
    """Makes the Secret NAME-tls, and returns a context that trusts it."""
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        run(*request, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt")
        extensions = ["-addext", f"subjectAltName=DNS:{name}.default.svc", "-addext", "basicConstraints=CA:FALSE"]
        run(*request, "-subj", "/CN=moon", "-CA", "ca.crt", "-CAkey", "ca.key", *extensions, "-keyout", "tls.key", "-out", "tls.crt")
        kubectl("create", "secret", "generic", f"{name}-tls", "--from-file=ca.crt", "--from-file=tls.crt", "--from-file=tls.key")
        return ssl.create_default_context(cafile="ca.crt")


def restore() -> None:
    """A scheduled backup becomes a cluster with TLS and its own password. That is scaled, deleted, and created again."""
    folder = Path(get("pv", get("pvc", "backups")["spec"]["volumeName"])["spec"]["local"]["path"])
    backup = until("there is a backup", lambda: min(folder.glob("demo-2*.backup"), default=None))
    copy, tls = Moon("copy"), certificate("copy")
    source = {"claim": "backups", "files": [backup.name]}
    manifest = copy.manifest(image=IMAGE, voters=1, tls={"secret": "copy-tls"}, passwordSecret="mine", restore=source)
    apply({**manifest, "spec": {**manifest["spec"], "restore": {**source, "claim": "mistyped"}}})
    until("the missing Secret is reported", lambda: copy.status().get("step") == "the Secret mine does not exist")
    kubectl("create", "secret", "generic", "mine", "--from-literal=password=a #$(b)")
    [stuck] = until("a Job waits for the wrong claim", lambda: get("jobs")["items"])
    assert "moon.internal/restoring" in get("pvc", "data-copy-s0-0")["metadata"]["annotations"]
    apply(manifest)

    def client() -> Redis:
        return until("the service answers", lambda: Redis("copy.default.svc", "a #$(b)", tls=tls))

    assert client().call("GET", "greeting") == "hello", "clients get in only after the restore"
    assert stuck["metadata"]["name"] not in kubectl("get", "jobs,pods"), "the first Job is stopped"
    assert "moon.internal/restoring" not in get("pvc", "data-copy-s0-0")["metadata"]["annotations"]
    counters = client().call("DBSIZE")
    kubectl("scale", "mooncluster/copy", "--replicas=2")
    before = copy.settle(2, shards=2)
    scale = get("mooncluster/copy", "--subresource=scale")["status"]
    assert scale["replicas"] == len(get("pods", "-l", scale["selector"])["items"]) == 2, scale

    client().call("SET", "greeting", "changed")
    claims = copy.uids("pvc")
    kubectl("delete", "mooncluster", "copy")
    until("the pods are gone", lambda: not copy.uids("pods"))
    manifest["spec"]["shards"] = 2
    apply(manifest)
    after = copy.settle(2, shards=2)
    assert after["shards"] == before["shards"] and copy.uids("pvc") == claims, (before, after)
    assert client().pipeline([("GET", "greeting"), ("DBSIZE",)]) == ["changed", counters]
    kubectl("delete", "mooncluster", "copy")


def pause_and_stop() -> None:
    demo.patch(paused=True)
    until("the operator pauses", lambda: demo.status().get("step") == "paused")
    kubectl("scale", "statefulset/demo-s0", "--replicas=0")
    until("the pods are gone", lambda: not demo.uids("pods"))


def lose_majority() -> None:
    """Two of three volumes are lost. The operator reports that, and repairs nothing."""
    pause_and_stop()
    kubectl("delete", "pvc", "data-demo-s0-1", "data-demo-s0-2")
    known = len(demo.events())
    demo.patch(paused=False)
    until("all pods run", lambda: [it["status"]["phase"] for it in get("pods", "-l", demo.selector)["items"]] == ["Running"] * 3)
    until("the majority is reported as lost", lambda: demo.condition("Ready").get("reason") == "NoMajority")
    throughout("no node leads", 5, lambda: demo.status()["leaders"] == "none")
    assert all(reason in ("NoMajority", "GrowVolume") for reason, _ in demo.events()[known:]), demo.events()[known:]


def recover() -> None:
    """A person recovers node 0, as docs/kubernetes.md says."""
    number = demo.status()["clusterNumber"]
    pause_and_stop()
    kubectl("apply", "-f", "packaging/operator/recover.yaml")
    kubectl("wait", "pod/recover", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
    kubectl("delete", "pod/recover", "pvc/data-demo-s0-1", "pvc/data-demo-s0-2")
    demo.patch(paused=False)
    found = until("the new number is reported", lambda: demo.condition("Ready").get("message", "").partition("number ")[2][:16])
    kubectl("annotate", "mooncluster", "demo", f"moon.internal/accept-cluster-number={found}")
    assert demo.settle(3)["clusterNumber"] == found != number and demo.standings() == ["voter"] * 3
    assert demo.client().call("GET", "greeting") == "hello"
    kubectl("delete", "mooncluster", "demo")


def static_manifests() -> None:
    """The manifests without the operator, in another namespace. A fourth pod waits to be added."""
    path = Path(tempfile.mkdtemp(), "kubernetes")
    run("cp", "-r", "packaging/kubernetes", str(path))
    for file, old, new in (("kustomization.yaml", "namespace: default", "namespace: plain"), ("statefulset.yaml", "500m", "50m")):
        (path / file).write_text((path / file).read_text().replace(old, new))
    kubectl("create", "namespace", "plain")
    kubectl("create", "-n", "plain", "secret", "generic", "kvserver", "--from-literal=password=plain")
    kubectl("create", "-n", "plain", "secret", "generic", "kvserver-cluster", "--from-literal=secret=0123456789abcdef0123")
    kubectl("apply", "-k", str(path))
    kubectl("scale", "-n", "plain", "statefulset/kvserver", "--replicas=4")
    [[_, _, [host, port, *_], *_]] = until("it serves", lambda: Redis("kvserver-redis.plain.svc", "plain").call("CLUSTER", "SLOTS"))
    assert Redis(host, "plain", port).call("SET", "a", "1") == "OK", "the name resolves in another namespace"
    member = ["exec", "-n", "plain", "kvserver-0", "--", "kvctl", "-e", "127.0.0.1:21920", "member"]
    host = "kvserver-3.kvserver.plain.svc"
    until("node 3 is added", lambda: kubectl(*member, "add", "3", f"{host}:21920", f"--resp={host}:21930", f"--http={host}:21940"))
    kubectl("wait", "-n", "plain", "--for=condition=Ready", "pod/kvserver-3")
    assert get("pod", "-n", "plain", "kvserver-3")["status"]["containerStatuses"][0]["restartCount"] == 0
    assert "KVSERVER_REDIS" not in kubectl("logs", "-n", "plain", "kvserver-3")
    kubectl(*member, "remove", "3")
    kubectl("scale", "-n", "plain", "statefulset/kvserver", "--replicas=3")
    assert until("it serves", lambda: Redis("kvserver-redis.plain.svc", "plain").call("GET", "a")) == "1"


LOADED = [refuse, upgrade, kill_leader, lose_volume, members, reads, hot_slot, memory]
AFTERWARDS = [restore, lose_majority, recover, static_manifests]


def main(names: list[str]) -> None:
    known = [part.__name__ for part in LOADED + AFTERWARDS]
    if not set(names) <= set(known):
        sys.exit(f"the parts are: {' '.join(known)}")
    start, problems = time.monotonic(), []

    def perform(part: Callable[[], None], load: CheckedLoad | None = None) -> None:
        if part.__name__ in known and names and part.__name__ not in names:
            return
        began = time.monotonic()
        part()
        line = f"kubernetes: {part.__name__:<17}{time.monotonic() - began:4.0f} s"
        if load:
            until("the load writes", load.is_writing)
            pause = load.take_longest_pause()
            line += f"   longest pause of a writer {pause:.2f} s"
            assert not load.faults, load.faults
            if pause > LONGEST_PAUSE_SECONDS and part is not kill_leader:
                problems.append(f"writes paused for {pause:.2f} s during {part.__name__}")
        print(line)

    perform(install)
    perform(create)
    load = CheckedLoad("demo.default.svc", demo.password())
    for part in LOADED:
        perform(part, load)
    load.finish()
    assert not load.faults, load.faults
    print(f"kubernetes: {load.writes} acknowledged writes, none lost or doubled")
    for part in AFTERWARDS:
        perform(part)
    took = time.monotonic() - start
    if took > LONGEST_RUN_SECONDS:
        problems.append(f"it took {took:.0f} s")
    assert not problems, problems
    print(f"kubernetes: passed in {took:.0f} s")


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except (AssertionError, OSError, Refused):
        for question in ("get moonclusters,pods,pvc -A -o wide", "logs -n moon-system deployment/moon-operator --tail=40"):
            with contextlib.suppress(Refused):
                print(kubectl(*question.split()))
        raise
