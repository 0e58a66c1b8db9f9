"""The manifests that need no operator."""

import tempfile
from pathlib import Path

from cluster import get, kubectl, run, until
from load import Redis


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
    service = "kvserver-redis.plain.svc"
    [[_, _, [host, port, *_], *_]] = until("it serves", lambda: Redis(service, "plain", 16379).call("CLUSTER", "SLOTS"))
    assert Redis(service, "plain", 26379).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "moon") == [host, "21930"]
    assert Redis(host, "plain", port).call("SET", "a", "1") == "OK", "the name resolves in another namespace"
    member = ["exec", "-n", "plain", "kvserver-0", "--", "kvctl", "-e", "127.0.0.1:21920", "member"]
    host = "kvserver-3.kvserver.plain.svc"
    until("node 3 is added", lambda: kubectl(*member, "add", "3", f"{host}:21920", f"--resp={host}:21930", f"--http={host}:21940"))
    kubectl("wait", "-n", "plain", "--for=condition=Ready", "pod/kvserver-3")
    assert get("pod", "-n", "plain", "kvserver-3")["status"]["containerStatuses"][0]["restartCount"] == 0
    assert "KVSERVER_REDIS" not in kubectl("logs", "-n", "plain", "kvserver-3")
    kubectl(*member, "remove", "3")
    kubectl("scale", "-n", "plain", "statefulset/kvserver", "--replicas=3")
    assert until("it serves", lambda: Redis(service, "plain").call("GET", "a")) == "1"

    # Pod 0 cannot come back while the machine is cordoned, so a restart must not stop pod 2.
    kubectl("wait", "-n", "plain", "--for=delete", "pod/kvserver-3", "--timeout=100s")
    kubectl("cordon", "node0")
    try:
        kubectl("delete", "pod", "-n", "plain", "kvserver-0")
        kubectl("rollout", "restart", "-n", "plain", "statefulset/kvserver")
        until("node 2 waits", lambda: "the majority needs this node" in kubectl("logs", "-n", "plain", "kvserver-2"))
        assert Redis(service, "plain").call("SET", "a", "2") == "OK"
    finally:
        kubectl("uncordon", "node0")
    kubectl("rollout", "status", "-n", "plain", "statefulset/kvserver", "--timeout=170s")
