"""The chart `moon` on a real Kubernetes. .ci/steps/chart runs this file, and passes the names of parts on."""

import base64
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import traceback
from functools import partial
from pathlib import Path
from typing import Any

from cluster import IMAGE, get, kill, kubectl, read, refusal, run, throughout, until
from load import Redis, Refused
from writes import no_failed_write

CHART = "packaging/helm/moon"
# The image of `packaging/build image`. A release begins with IMAGE, which with-cluster.sh has made.
NEXT = "image.tag=next"
VOLUME = "extraVolumes[0].name=a,extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a"
# The check accepts this volume, but no node starts with it.
CANNOT_START = f"{VOLUME},extraVolumes[0].hostPath.path=/mistyped,extraVolumes[0].hostPath.type=Directory"
# Longer than a node waits before it gives up on a majority.
LONG_WAIT_SECONDS = 15


class Release:
    """A release in a namespace of its own."""

    def __init__(self, name: str, *values: str, chart: str = CHART, fullname: str = "", program: str = "helm") -> None:
        self.name, self.values, self.chart, self.program = name, values, chart, program
        self.fullname = fullname or f"{name}-moon"
        self.host = f"{self.fullname}.{name}.svc"

    def helm(self, *values: str, timeout: str = "170s", flags: tuple[str, ...] = ("--reset-values",)) -> None:
        flags += tuple(f"--set={value}" for value in (*self.values, *values))
        run(self.program, "upgrade", "--install", self.name, self.chart, "-n", self.name, "--create-namespace", f"--timeout={timeout}", *flags)

    def roll_back(self, *revision: str) -> None:
        run(self.program, "rollback", self.name, *revision, "-n", self.name)

    def apply(self, *values: str) -> None:
        """Installs or upgrades, and waits until all pods are new and ready."""
        self.helm(*values)
        self.settle()

    def settle(self) -> None:
        def is_settled() -> bool:
            sets = read(f"/apis/apps/v1/namespaces/{self.name}/statefulsets")["items"]
            counts = ("updatedReplicas", "availableReplicas", "replicas")
            return not self.terminating() and all(
                it["status"].get("observedGeneration") == it["metadata"]["generation"]
                and {it["status"].get(count) for count in counts} == {it["spec"]["replicas"]}
                for it in sets
            )

        until("all pods are new and ready", is_settled, 170)

    def uninstall(self) -> None:
        run(self.program, "uninstall", self.name, "-n", self.name)
        until("all pods are gone", lambda: not self.pods())

    def pods(self) -> dict[str, Any]:
        items = read(f"/api/v1/namespaces/{self.name}/pods?labelSelector=app.kubernetes.io/component")["items"]
        return {pod["metadata"]["name"]: pod for pod in items}

    def terminating(self) -> list[str]:
        return [name for name, pod in self.pods().items() if "deletionTimestamp" in pod["metadata"]]

    def connector(self) -> partial[Redis]:
        """Waits until the store serves, and returns a function that connects through the Service."""
        secrets = self.secrets()
        tls = ssl.create_default_context(cadata=secrets["ca.crt"]) if "ca.crt" in secrets else None
        host = self.host if tls else until("the Service has a name", lambda: socket.gethostbyname(self.host))
        connect = partial(Redis, host, secrets["redis-password"], tls=tls)
        assert until("it serves", lambda: connect().call("SET", "greeting", "hello")) == "OK"
        return connect

    def volume(self, pod: str) -> Path:
        claim = get("pvc", "-n", self.name, f"data-{self.fullname}-{pod}")
        return Path(get("pv", claim["spec"]["volumeName"])["spec"]["local"]["path"])

    def delete(self, *pods: str) -> None:
        kubectl("delete", "pod", "-n", self.name, *(f"{self.fullname}-{pod}" for pod in pods))

    def take_down(self, pod: str) -> None:
        """Restarts a pod, which cannot start again until `bring_up`."""
        # Only a start opens this file, so the node works until it has stopped.
        [lock] = self.volume(pod).glob("node-*/wal/LOCK")
        os.chown(lock, 0, 0)
        lock.chmod(0)
        self.delete(pod)

    def bring_up(self, pod: str) -> None:
        [lock] = self.volume(pod).glob("node-*/wal/LOCK")
        os.chown(lock, 65532, 65532)
        lock.chmod(0o600)
        self.delete(pod)

    def assert_a_node_waits(self, seconds: float = 0) -> None:
        """A terminating node says that the majority needs it, and it stays for this long."""

        def is_running(pod: Any) -> bool:
            return any("running" in it["state"] for it in pod["status"].get("containerStatuses", []))

        def waits(pod: Any) -> bool:
            return "deletionTimestamp" in pod["metadata"] and "the majority needs this node" in kubectl("logs", "-n", self.name, pod["metadata"]["name"])

        def waiting() -> set[str]:
            running = list(filter(is_running, self.pods().values()))
            return {pod["metadata"]["uid"] for pod in running if len(running) == 2 and waits(pod)}

        uids = until("a node waits", waiting)
        throughout("it waits", seconds, lambda: uids <= self.uids())

    def assert_no_rollback_to_the_override(self) -> None:
        """The previous revision has unsafeRestarts."""
        current = json.loads(run(self.program, "status", self.name, "-n", self.name, "-o", "json"))["version"]
        assert "has unsafeRestarts" in refusal(self.roll_back)
        assert [it["spec"]["type"] for it in get("services", "-n", self.name)["items"]] == ["ClusterIP"] * 3
        self.roll_back(str(current))

    def uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def secrets(self) -> dict[str, str]:
        """The values of all keys of the generated Secrets."""
        items = get("secrets", "-n", self.name, "-l", "app.kubernetes.io/managed-by=Helm")["items"]
        return {key: base64.b64decode(value).decode() for item in items for key, value in item["data"].items()}

    def kvctl(self, *arguments: str) -> str:
        return kubectl("exec", "-n", self.name, f"{self.fullname}-0", "--", "kvctl", "-f", "/etc/kvserver/kv.conf", *arguments)

    def kill_leader(self, connect: partial[Redis]) -> None:
        host, _ = connect(port=26379).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.fullname)
        name = host.split(".")[0]
        kill(self.pods()[name])
        until("a write succeeds after the kill", lambda: connect().call("SET", "killed", name))
        until("the node restarts", lambda: self.pods()[name]["status"]["containerStatuses"][0]["restartCount"])
        until("the cluster is healthy", lambda: self.kvctl("health"))
        kubectl("wait", "-n", self.name, "--for=condition=Ready", f"pod/{name}")

    def upgrade_under_writes(self, connect: partial[Redis], *values: str) -> None:
        uids, secrets = self.uids(), self.secrets()
        with no_failed_write(connect):
            self.apply(*values)
        assert len(self.uids() - uids) == 3, "all pods are new"
        assert self.secrets() == secrets


def three() -> None:
    """Three nodes with the default values: a kill, an upgrade, refused upgrades, and a second installation."""
    release = Release("three")
    release.apply()
    connect = release.connector()
    assert kubectl("exec", "-n", "three", "three-moon-0", "--", "kvctl", "health", "--wait=60s").startswith("healthy")
    assert "NOAUTH" in refusal(lambda: Redis(release.host, "").call("GET", "greeting"))
    assert connect().call("CONFIG", "GET", "maxmemory")[1] == str(544 << 20)
    [[_, _, [host, port, *_], *_]] = connect(port=16379).call("CLUSTER", "SLOTS")
    assert Redis(host, connect.args[1], port).call("GET", "greeting") == "hello"
    release.kill_leader(connect)
    release.upgrade_under_writes(connect, NEXT, "resources.limits.memory=512Mi", "config.maxmemory_policy=allkeys-lru")
    assert connect().call("CONFIG", "GET", "maxmemory")[1] == str(208 << 20)
    assert connect().call("CONFIG", "GET", "maxmemory-policy")[1] == "allkeys-lru"

    uids = release.uids()
    for value, advice in (
        ("architecture=standalone", "install a second release"),
        ("witness.enabled=true", "install a second release"),
        ("fullnameOverride=other", "with an empty store"),
        ("tls.enabled=true,tls.autoGenerated=true", "helm uninstall"),
        ("auth.existingClusterSecret=other", "helm uninstall"),
        ("persistence.size=9Gi", "edit each PVC"),
        ("nameOverride=other,fullnameOverride=three-moon", "Keep nameOverride"),
        ("clusterDomain=cluster.locl", "present clusterDomain"),
        ("resources.limits.memory=256Mi", "config.max_memory=37MiB"),
        ("auth.existingSecret=mistyped", "Secret mistyped"),
        ("auth.existingSecret=three-moon,auth.existingSecretPasswordKey=mistyped", "key mistyped"),
        ("serviceAccount.name=mistyped", "ServiceAccount mistyped"),
        (f"{VOLUME},extraVolumes[0].secret.secretName=mistyped", "Secret mistyped"),
        (f"{VOLUME},extraVolumes[0].configMap.name=mistyped", "ConfigMap mistyped"),
        (f"{VOLUME},extraVolumes[0].persistentVolumeClaim.claimName=mistyped", "PersistentVolumeClaim mistyped"),
        ("config.no_such_key=1", "pre-upgrade"),
    ):
        assert advice in refusal(partial(release.helm, value)), value
    assert "no_such_key" in kubectl("logs", "-n", "three", "job/three-moon-check")
    assert "pre-upgrade" in refusal(lambda: release.helm("image.tag=missing,image.pullPolicy=Never", timeout="5s"))
    assert release.uids() == uids, "a refused upgrade restarts no pod"

    kubectl("delete", "statefulset", "-n", "three", "--cascade=orphan", "-l", "app.kubernetes.io/instance=three,app.kubernetes.io/name=moon")
    release.apply(NEXT, "resources.limits.memory=512Mi", "config.maxmemory_policy=allkeys-lru", "persistence.size=9Gi")
    assert release.uids() == uids, "the advice for larger volumes restarts no pod"

    release.uninstall()
    assert "install a second release" in refusal(lambda: release.helm("architecture=standalone"))
    release.apply("tls.enabled=true,tls.autoGenerated=true")
    tls = ssl.create_default_context(cadata=release.secrets()["ca.crt"])
    assert until("it serves with TLS", lambda: Redis(release.host, connect.args[1], tls=tls).call("GET", "greeting")) == "hello"
    release.uninstall()


def single() -> None:
    """A rollback to a revision that the check has refused does not stop a standalone node. A service account comes and goes."""
    release = Release("single", "architecture=standalone")
    release.apply()
    uids = release.uids()
    assert "pre-upgrade" in refusal(partial(release.helm, "config.no_such_key=1"))
    assert "single-moon-check" in refusal(partial(release.roll_back, "2"))
    release.roll_back("1")
    release.apply()
    assert release.uids() == uids
    release.apply("serviceAccount.create=true")
    assert "would delete" in refusal(partial(release.helm, "serviceAccount.name=single-moon"))
    release.apply()
    assert [pod["spec"]["serviceAccountName"] for pod in release.pods().values()] == ["default"]
    release.uninstall()


def mistakes() -> None:
    """Upgrades and rollbacks of three nodes beside a pod that is down, or to pods that cannot start."""
    release = Release("mistakes")
    release.apply()
    connect = release.connector()
    with no_failed_write(connect):
        release.take_down("0")
        release.helm(NEXT)
        release.assert_a_node_waits(LONG_WAIT_SECONDS)
        release.bring_up("0")
        release.settle()

        release.take_down("1")
        release.roll_back()
        release.assert_a_node_waits()
        release.bring_up("1")
        release.settle()

        uids = release.uids()
        release.helm(CANNOT_START)
        until("pod 2 is new", lambda: release.uids() - uids)
        release.roll_back()
        release.settle()
        assert len(release.uids() & uids) == 2

    # The override reaches a node that is waiting already.
    release.take_down("0")
    uids = release.uids()
    release.helm(NEXT)
    release.assert_a_node_waits()
    release.helm(NEXT, "unsafeRestarts=true")
    until("pod 2 is new", lambda: not release.terminating() and release.pods().get("mistakes-moon-2"))
    release.helm(NEXT)
    release.assert_no_rollback_to_the_override()
    release.uninstall()


def witness() -> None:
    """Two nodes and a witness with TLS, and Helm 3. An upgrade restarts two StatefulSets, and never two voters at once."""
    release = Release("witness", "witness.enabled=true", "tls.enabled=true,tls.autoGenerated=true", program="helm3")
    release.apply()
    connect = release.connector()
    until("node 2 is a witness", lambda: release.kvctl("member", "list").splitlines()[-1].split()[:2] == ["2", "witness"])
    assert release.pods()["witness-moon-witness-0"]["spec"]["containers"][0]["resources"]["limits"] == {"memory": "128Mi"}
    release.kill_leader(connect)
    release.upgrade_under_writes(connect, NEXT)

    with no_failed_write(connect):
        release.helm(NEXT, CANNOT_START)
        release.assert_a_node_waits(LONG_WAIT_SECONDS)
        release.roll_back()
        release.settle()

        # Both nodes that are up get their signal.
        release.take_down("0")
        release.helm()
        until("two pods terminate", lambda: len(release.terminating()) == 2)
        release.assert_a_node_waits(LONG_WAIT_SECONDS)
        release.bring_up("0")
        release.settle()

        # All three get their signal, as after a rollback during the restart of pod 0.
        kubectl("delete", "pods", "-n", "witness", "-l", "app.kubernetes.io/component")
        release.settle()
    assert connect().call("GET", "greeting") == "hello"

    release.helm("unsafeRestarts=true")
    release.helm()
    release.assert_no_rollback_to_the_override()
    run("helm3", "uninstall", "witness", "-n", "witness")
    assert "still stopping" in refusal(release.helm)
    until("all pods are gone", lambda: not release.pods())


def rendered() -> None:
    """`helm template` and `kubectl apply`, with client certificates, another user ID, an account, a volume, and rotated Secrets."""
    folder = Path(tempfile.mkdtemp())
    (folder / "backups").mkdir()
    (folder / "backups").chmod(0o777)
    release = Release("rendered")
    kubectl("create", "namespace", "rendered")

    def apply(*values: str) -> None:
        text = run("helm", "template", "rendered", CHART, "-n", "rendered", *(f"--set={value}" for value in values))
        run("kubectl", "apply", "-n", "rendered", "-f", "-", text=text)

    def store(**keys: str) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "own"}, "stringData": keys}
        run("kubectl", "apply", "-n", "rendered", "-f", "-", text=json.dumps(secret))
        # A change of a pod makes the kubelet refresh its files now.
        kubectl("annotate", "pods", "--all", "-n", "rendered", "--overwrite", f"refreshed={time.time()}")

    certificate, key = folder / "tls.crt", folder / "tls.key"
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30"]
    run(*request, "-subj", "/CN=ca", "-keyout", f"{folder}/ca.key", "-out", f"{folder}/ca.crt", "-addext", "keyUsage=keyCertSign")
    names = f"subjectAltName=DNS:{release.host},DNS:*.rendered-moon-headless.rendered.svc.cluster.local"
    signer = ["-CA", f"{folder}/ca.crt", "-CAkey", f"{folder}/ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext", names]
    run(*request, *signer, "-subj", "/CN=node", "-keyout", str(key), "-out", str(certificate))
    keys = {name: (folder / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")}
    old, new = "a" * 32, "b" * 32
    store(**keys, **{"redis-password": "first"}, secret=old)
    values = (
        "auth.existingSecret=own,auth.existingClusterSecret=own,tls.enabled=true,tls.existingSecret=own,tls.authClients=true",
        "openShift=true,podSecurityContext.runAsUser=12345,podSecurityContext.fsGroup=12345,serviceAccount.create=true",
        f"extraVolumes[0].name=b,extraVolumes[0].hostPath.path={folder}/backups,extraVolumeMounts[0].name=b,extraVolumeMounts[0].mountPath=/b",
        "config.backup_dir=/b,config.backup_interval_ms=10s,config.backup_keep=100",
    )
    apply(*values)
    release.settle()
    assert {pod["spec"]["serviceAccountName"] for pod in release.pods().values()} == {"rendered-moon"}
    tls = ssl.create_default_context(cafile=folder / "ca.crt")
    try:
        Redis(release.host, "first", tls=tls)
    except OSError:
        tls.load_cert_chain(certificate, key)
    else:
        raise AssertionError("a client without a certificate has logged in")
    assert until("it serves", lambda: Redis(release.host, "first", tls=tls).call("SET", "greeting", "hello")) == "OK"
    uids = release.uids()
    apply(*values)

    store(**keys, **{"redis-password": "second"}, secret=f"{old}\n{new}")
    for node in range(3):
        host = f"rendered-moon-{node}.rendered-moon-headless.rendered.svc.cluster.local"
        until("the node has the new password", partial(Redis, host, "second", 21930, tls))
    assert release.uids() == uids, "neither a second rendering nor a new password restarts a pod"
    with no_failed_write(partial(Redis, release.host, "second", tls=tls)):
        apply(*values, "config.slowlog_max_len=200")
        release.settle()
        store(**keys, **{"redis-password": "second"}, secret=new)
        kubectl("rollout", "restart", "statefulset", "-n", "rendered")
        release.settle()
    assert list((folder / "backups").glob("*.backup"))
    kubectl("scale", "statefulsets", "--all", "-n", "rendered", "--replicas=0")
    until("all pods are gone", lambda: not release.pods())


def disasters() -> None:
    """The procedures of the manual for a wrong clusterDomain, for two lost volumes, and for a backup outside of the cluster."""
    release = Release("lost")
    release.helm("clusterDomain=cluster.locl")
    until("all pods run", lambda: [pod["status"]["phase"] for pod in release.pods().values()] == ["Running"] * 3)
    release.helm()
    kubectl("delete", "pods", "-n", "lost", "-l", "app.kubernetes.io/instance=lost")
    release.settle()
    release.connector()().pipeline([("SET", f"key:{n}", n) for n in range(1000)] + [("ACL", "SETUSER", "app", "on", ">own", "+@read")])
    kvctl = "-- kvctl -f /etc/kvserver/kv.conf"
    file = f"{tempfile.mkdtemp()}/lost.backup"
    run("sh", "-c", f"kubectl exec -n lost lost-moon-0 {kvctl} backup - > {file}")

    # Pod 2 survives, which an upgrade restarts first.
    for pod in ("lost-moon-0", "lost-moon-1"):
        kubectl("delete", "pvc", "-n", "lost", f"data-{pod}", "--wait=false")
    pods = release.pods()
    kubectl("cordon", "node0")
    kubectl("delete", "pod", "-n", "lost", "lost-moon-0", "lost-moon-1", "--wait=false")
    for pod in ("lost-moon-0", "lost-moon-1"):
        kill(pods[pod])
    until("the volumes are gone", lambda: not {pods[f"lost-moon-{n}"]["metadata"]["uid"] for n in (0, 1)} & release.uids())
    kubectl("uncordon", "node0")

    def occasion() -> list[str]:
        command = f"kubectl exec -n lost lost-moon-2 {kvctl} status"
        status = subprocess.run(command.split(), capture_output=True, text=True, check=False)
        return re.findall(r"--vote-without-data=([\w.:-]*\w)", status.stdout + status.stderr)

    release.helm(f"voteWithoutData={until('a node shows the occasion', occasion)[0]}", flags=("--reuse-values",))
    kubectl("delete", "pods", "-n", "lost", "-l", "app.kubernetes.io/instance=lost")
    release.settle()
    connect = release.connector()
    assert connect().call("DBSIZE") == 1001
    release.upgrade_under_writes(connect)
    release.uninstall()

    fresh = Release("fresh", "architecture=standalone")
    fresh.apply()
    run("sh", "-c", f"kubectl exec -i -n fresh fresh-moon-0 {kvctl} restore --users - < {file}")
    client = fresh.connector()()
    assert client.call("MGET", "key:0", "key:999") == ["0", "999"]
    assert client.call("AUTH", "app", "own") == "OK"
    fresh.uninstall()


def from_release() -> None:
    """The upgrade from the chart and the image of the previous release, as the changelog describes it."""
    for name, values in (("old", ()), ("old-witness", ("witness.enabled=true",))):
        old = Release(name, *values, "image.tag=previous", chart=f"old/{CHART}")
        old.apply()
        connect = old.connector()
        release = Release(name)
        old.take_down("0")
        kubectl("wait", "-n", name, f"statefulset/{name}-moon", f"--for=jsonpath={{.status.readyReplicas}}={2 - len(values)}")
        assert "Repair that pod first" in refusal(partial(release.helm, *values))
        old.bring_up("0")
        old.settle()
        uids, secrets = old.uids(), old.secrets()
        with no_failed_write(connect):
            release.helm(NEXT, flags=("--reuse-values" if values else "--reset-then-reuse-values",))
            release.settle()
        assert len(release.uids() - uids) == 3
        assert release.secrets() == secrets
        assert release.kvctl("health", "--wait=90s").startswith("healthy")
        # The old image refuses the data, so the rollback ends at its first pod.
        with no_failed_write(connect):
            uids = release.uids()
            release.roll_back()
            if values:
                release.assert_a_node_waits(LONG_WAIT_SECONDS)
            until("a pod is new", lambda uids=uids, release=release: release.uids() - uids)
            release.roll_back()
            release.settle()
        release.uninstall()


def embedded() -> None:
    """One node as a sub-chart with an alias and the parent's Secrets, of which an upgrade adds one. Then the password changes."""
    parent = Path(tempfile.mkdtemp())
    (parent / "templates").mkdir()
    dependency = {"name": "moon", "alias": "redis", "version": IMAGE.split(":")[1], "repository": f"file://{Path(CHART).resolve()}"}
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency | {"condition": "redis.enabled"}]}
    (parent / "Chart.yaml").write_text(json.dumps(chart))
    auth = {"existingSecret": "{{ .Release.Name }}-own", "existingSecretPasswordKey": "key"}
    (parent / "values.yaml").write_text(json.dumps({"redis": {"enabled": True, "architecture": "standalone", "auth": auth}}))
    (parent / "templates/secret.yaml").write_text(
        "apiVersion: v1\nkind: Secret\nmetadata: {name: shop-own}\n"
        "stringData: {key: 'a #1 $ecret', host: '{{ include \"moon.host\" .Subcharts.redis }}'}\n"
    )
    bucket = "{{ if .Values.bucket }}\napiVersion: v1\nkind: Secret\nmetadata: {name: bucket}\nstringData: {id: a}\n{{ end }}\n"
    (parent / "templates/bucket.yaml").write_text(bucket)
    run("helm", "dependency", "update", "--skip-refresh", str(parent))
    release = Release("shop", chart=str(parent), fullname="shop-redis")
    release.apply()
    assert release.secrets()["host"] == release.host
    assert until("it serves", lambda: Redis(release.host, "a #1 $ecret").call("SET", "greeting", "hello")) == "OK"
    assert list(release.pods()) == ["shop-redis-0"]
    assert "install a second release" in refusal(lambda: release.helm("redis.architecture=replication"))
    variable = "redis.extraEnvVars[0]"
    release.apply("bucket=true", f"{variable}.name=A,{variable}.valueFrom.secretKeyRef.name=bucket,{variable}.valueFrom.secretKeyRef.key=id")
    no_secret = "redis.auth.existingSecret=,redis.auth.existingSecretPasswordKey=redis-password"
    for password in ("first", "second"):
        release.apply(f"{no_secret},redis.auth.password={password}")
        kubectl("annotate", "pods", "--all", "-n", "shop", "--overwrite", f"refreshed={password}")
        assert until("it serves", partial(lambda it: Redis(release.host, it).call("GET", "greeting"), password)) == "hello"
    release.apply(no_secret, "redis.auth.enabled=false")
    assert until("it serves", lambda: Redis(release.host, "").call("GET", "greeting")) == "hello"

    # The advice for another number of nodes works.
    larger = Release("larger")
    larger.apply()
    kvctl = "-- kvctl -f /etc/kvserver/kv.conf"
    run("sh", "-c", f"kubectl exec -n shop shop-redis-0 {kvctl} backup - | kubectl exec -i -n larger larger-moon-0 {kvctl} restore --users -")
    assert larger.kvctl("get", "greeting") == "hello\n"
    larger.uninstall()
    release.uninstall()


def main() -> None:
    parts = {part.__name__: part for part in (three, single, mistakes, witness, rendered, disasters, embedded, from_release)}
    run("ctr", "-n", "k8s.io", "images", "import", "--snapshotter", "native", "next.tar")
    failed = []
    for name in sys.argv[1:] or parts:
        began = time.monotonic()
        try:
            parts[name]()
        except (AssertionError, OSError, Refused, subprocess.TimeoutExpired):
            print(kubectl("get", "pods", "-A"), kubectl("get", "events", "-A", "--field-selector=type=Warning,reason!=Unhealthy"))
            for pod in get("pods", "-A")["items"]:
                subprocess.run(["kubectl", "logs", "--tail=15", "--prefix", "-n", pod["metadata"]["namespace"], pod["metadata"]["name"]], check=False)
            traceback.print_exc()
            failed.append(name)
            kubectl("delete", "statefulsets,services", "-A", "-l", "app.kubernetes.io/instance")
        else:
            print(f"chart: {name} is ok after {time.monotonic() - began:.0f} s")
    assert not failed, failed


if __name__ == "__main__":
    main()
