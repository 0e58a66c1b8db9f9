"""kubectl, and a MoonCluster as its user sees it."""

import base64
import contextlib
import http.client
import json
import os
import re
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

from load import CheckedLoad, Redis, Refused

T = TypeVar("T")

# The address of the only Kubernetes node, in the network that with-cluster.sh has made.
NODE_ADDRESS = "10.88.0.1"
CONTROL = Path(os.environ["CLUSTER_DIR"], "control")
ADMIN = ssl.create_default_context(cafile=CONTROL / "ca.crt")
ADMIN.load_cert_chain(CONTROL / "admin.crt", CONTROL / "admin.key")
IMAGE = "kvserver:" + subprocess.check_output([os.environ["KVSERVER"], "--version"], text=True).split()[1]
PATIENCE_SECONDS = 100
DELAYS = {"scaleUpAfterSeconds": 3, "scaleDownAfterSeconds": 6}


def run(*command: str, text: str | None = None) -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=180)
    if done.returncode:
        raise Refused(f"{' '.join(command)}: {done.stderr or done.stdout}")
    return done.stdout


def kubectl(*arguments: str) -> str:
    return run("kubectl", *arguments)


def get(*arguments: str) -> Any:
    return json.loads(kubectl("get", *arguments, "-o", "json"))


def read(path: str) -> Any:
    """Gets an object or a list from the API server. For polling, kubectl takes too much CPU time."""
    with contextlib.closing(http.client.HTTPSConnection(NODE_ADDRESS, 14400, context=ADMIN, timeout=60)) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        content = json.load(answer)
    if answer.status != 200:
        raise Refused(f"{path}: {content['message']}")
    return content


def apply(manifest: dict[str, Any], *flags: str) -> None:
    run("kubectl", "apply", "-f", "-", *flags, text=json.dumps(manifest))


def until(what: str, look: Callable[[], T | None], seconds: float = PATIENCE_SECONDS) -> T:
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


def install(*flags: str, packaging: str = "packaging") -> None:
    """Installs or upgrades the operator, as docs/operate/kubernetes.md and docs/operate/kubernetes-operations.md say."""
    chart = f"{packaging}/operator/chart"
    kubectl("apply", "--server-side", "--force-conflicts", "-f", f"{chart}/crds/moonclusters.yaml")
    run("helm", "upgrade", "--install", "moon-operator", chart, "--namespace=moon-system", "--create-namespace", "--set=interval=2", *flags)
    kubectl("wait", "--for=condition=Established", "crd/moonclusters.moon.internal")
    kubectl("rollout", "status", "-n", "moon-system", "deployment/moon-operator")


def kill(pod: dict[str, Any]) -> None:
    """Sends SIGKILL to the first container of a pod."""
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    run("ctr", "-n", "k8s.io", "task", "kill", "--signal", "SIGKILL", container)


def kill_operator() -> None:
    """SIGKILL, and a new pod without the back-off of the kubelet."""
    for pod in get("pods", "-n", "moon-system")["items"]:
        kill(pod)
        kubectl("delete", "pod", "-n", "moon-system", pod["metadata"]["name"], "--wait=false")


def claim(name: str) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})


def folder_of(name: str) -> Path:
    """The directory of a bound claim."""
    return Path(get("pv", get("pvc", name)["spec"]["volumeName"])["spec"]["local"]["path"])


def secret(name: str, values: dict[str, str], namespace: str = "default") -> None:
    data = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
    apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace}, "data": data})


class Authority:
    """A CA for one test."""

    REQUEST = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(dir=os.environ["CLUSTER_DIR"]))
        run(*self.REQUEST, "-subj", "/CN=ca", "-keyout", f"{self.folder}/ca.key", "-out", f"{self.folder}/ca.crt")
        self.trust = ssl.create_default_context(cafile=self.folder / "ca.crt")

    def issue(self, *hosts: str) -> dict[str, str]:
        """Returns the files of a new certificate, as cert-manager names them."""
        signer = ["-CA", f"{self.folder}/ca.crt", "-CAkey", f"{self.folder}/ca.key"]
        names = ",".join(f"IP:{host}" if host == NODE_ADDRESS else f"DNS:{host}" for host in hosts)
        extensions = ["-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE"]
        run(*self.REQUEST, "-subj", "/CN=moon", *signer, *extensions, "-keyout", f"{self.folder}/tls.key", "-out", f"{self.folder}/tls.crt")
        return {name: (self.folder / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}


class Moon:
    """One resource. With `tls`, its clients use that context."""

    def __init__(self, name: str, namespace: str = "default", tls: ssl.SSLContext | None = None) -> None:
        self.name, self.namespace, self.tls = name, namespace, tls
        self.selector = f"app.kubernetes.io/instance={name},moon.internal/shard"
        self.host = f"{name}.{namespace}.svc"

    def kubectl(self, *arguments: str) -> str:
        return kubectl("-n", self.namespace, *arguments)

    def manifest(self, **spec: object) -> dict[str, Any]:
        metadata = {"name": self.name, "namespace": self.namespace}
        return {"apiVersion": "moon.internal/v1alpha1", "kind": "MoonCluster", "metadata": metadata, "spec": spec}

    def create(self, **spec: object) -> None:
        """Applies the resource, by default with one voter."""
        apply(self.manifest(**{"image": IMAGE, "voters": 1, **spec}))

    def patch(self, *flags: str, **spec: object) -> None:
        self.kubectl("patch", "mooncluster", self.name, "--type=merge", "-p", json.dumps({"spec": spec}), *flags)

    def delete(self) -> None:
        """Deletes the resource. Its volumes stay."""
        self.kubectl("delete", "mooncluster", self.name)
        until(f"the pods of {self.name} are gone", lambda: not self.uids("pods"))

    def resource(self) -> Any:
        return read(f"/apis/moon.internal/v1alpha1/namespaces/{self.namespace}/moonclusters/{self.name}")

    def status(self) -> dict[str, Any]:
        """The status, if it is about the present spec."""
        resource = self.resource()
        status = resource.get("status", {})
        is_current = any(it.get("observedGeneration") == resource["metadata"]["generation"] for it in status.get("conditions", []))
        return status if is_current else {}

    def condition(self, name: str) -> dict[str, str]:
        return next((it for it in self.status().get("conditions", []) if it["type"] == name), {})

    def reports(self, name: str, status: str, reason: str = "", words: str = "") -> dict[str, str]:
        """Waits for a condition with this status, this reason if one is given, and these words in its message."""

        def look() -> dict[str, str] | None:
            found = self.condition(name)
            return found if found.get("status") == status and reason in ("", found["reason"]) and words in found["message"] else None

        return until(f"{self.name} reports {name}={status} {reason} {words}", look)

    def consent(self, condition: dict[str, str], step: str) -> None:
        """Runs the command in the message of a condition."""
        command = re.search(rf"kubectl annotate .*? moon\.internal/allow={step}-[\w-]+", condition["message"])
        assert command, condition
        run(*command[0].split())

    def settle(self, pods: int, shards: int = 1, seconds: float = PATIENCE_SECONDS) -> dict[str, Any]:
        """Waits until the operator has nothing to do, and returns the status."""

        def look() -> dict[str, Any] | None:
            status = self.status()
            found = [status.get(key) for key in ("step", "readyPods", "shardCount")]
            return status if found == ["", f"{pods}/{pods}", shards] else None

        return until(f"{self.name} has {pods} pods in {shards} shard(s) and no step", look, seconds)

    def events(self) -> list[tuple[str, str]]:
        """Reasons and messages. The names of the events have their order."""
        events = read(f"/api/v1/namespaces/{self.namespace}/events?fieldSelector=involvedObject.uid={self.resource()['metadata']['uid']}")
        return [(it["reason"], it["message"]) for it in events["items"]]

    def items(self, kind: str) -> list[Any]:
        """The `pods` or the `pvc` of all shards."""
        plural = {"pods": "pods", "pvc": "persistentvolumeclaims"}[kind]
        return list(read(f"/api/v1/namespaces/{self.namespace}/{plural}?labelSelector={quote(self.selector)}")["items"])

    def uids(self, kind: str) -> dict[str, str]:
        return {it["metadata"]["name"]: it["metadata"]["uid"] for it in self.items(kind)}

    def containers(self) -> set[str]:
        """The IDs of the containers, which change with any restart."""
        return {it.get("containerID", "") for pod in self.items("pods") for it in pod["status"].get("containerStatuses", [])}

    def password(self) -> str:
        name = self.resource()["spec"].get("passwordSecret", f"{self.name}-credentials")
        return base64.b64decode(read(f"/api/v1/namespaces/{self.namespace}/secrets/{name}")["data"]["password"]).decode()

    def client(self, service: str = "", port: int = 6379) -> Redis:
        host = f"{self.name}{service}.{self.namespace}.svc"
        return until(f"{host} answers", lambda: Redis(host, self.password(), port, self.tls))

    @contextlib.contextmanager
    def checked_load(self) -> Iterator[CheckedLoad]:
        """Writes during the block, and fails if an acknowledged write is lost or doubled."""
        self.client()
        load = CheckedLoad(self.host, self.password(), self.tls)
        try:
            yield load
            until("the load writes", load.is_writing)
        finally:
            load.stop.set()
        load.finish()
        assert not load.faults, load.faults
        pause = f"longest pause of a writer {load.longest_ever:.2f} s"
        print(f"kubernetes: {self.name} has {load.writes} acknowledged writes, none lost or doubled; {pause}")

    def kvctl(self, *arguments: str) -> str:
        return self.kubectl("exec", f"{self.name}-s0-0", "--", "kvctl", "-f", "/etc/kvserver/kv.conf", *arguments)

    def standings(self) -> list[str]:
        return [member["standing"] for member in json.loads(self.kvctl("--json", "member", "list"))["members"]]
