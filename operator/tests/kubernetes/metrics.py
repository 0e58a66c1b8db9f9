"""The API `metrics.k8s.io`, with the CPU time that the nodes report in `/metrics`.

metrics-server reads control groups, which the Kubernetes node of the tests does not have.
"""

import base64
import contextlib
import http.client
import json
import re
import ssl
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

from cluster import NODE_ADDRESS, Authority, Moon, apply, kubectl, read

GROUP = "metrics.k8s.io/v1beta1"
WINDOW_SECONDS = 5


def scrape(address: str, port: int, path: str = "/metrics") -> str:
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=3)) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        if answer.status != 200:
            raise ConnectionError(f"{address}:{port}{path} answers {answer.status}")
        return answer.read().decode()


class Adapter(ThreadingHTTPServer):
    """Samples the pods of one resource each second, and answers the API server."""

    def __init__(self, moon: Moon) -> None:
        super().__init__((NODE_ADDRESS, 0), Handler)
        self.moon, self.stop = moon, threading.Event()
        self.samples: dict[str, deque[tuple[float, float]]] = defaultdict(lambda: deque(maxlen=WINDOW_SECONDS + 1))

    def sample(self) -> None:
        while not self.stop.wait(1):
            for pod in self.moon.items("pods"):
                with contextlib.suppress(OSError, KeyError):
                    if found := re.search(r"^process_cpu_seconds_total\S* (\S+)", scrape(pod["status"]["podIP"], 21940), re.MULTILINE):
                        self.samples[pod["metadata"]["uid"]].append((time.time(), float(found[1])))

    def usage(self, query: str) -> Iterator[dict[str, Any]]:
        """The metrics of the pods that the query selects."""
        for pod in read(f"/api/v1/namespaces/{self.moon.namespace}/pods?{query}")["items"]:
            samples = list(self.samples[pod["metadata"]["uid"]])
            if len(samples) > WINDOW_SECONDS:
                (start, first), (end, last) = samples[0], samples[-1]
                yield {
                    "metadata": {key: pod["metadata"][key] for key in ("name", "namespace", "labels")},
                    "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(end)),
                    "window": f"{end - start:.0f}s",
                    "containers": [{"name": "kvserver", "usage": {"cpu": f"{1000 * (last - first) / (end - start):.0f}m"}}],
                }


class Handler(BaseHTTPRequestHandler):
    server: Adapter

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        answer: dict[str, Any]
        if url.path == f"/apis/{GROUP}":
            pods = {"name": "pods", "singularName": "", "namespaced": True, "kind": "PodMetrics", "verbs": ["list"]}
            answer = {"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": GROUP, "resources": [pods]}
        elif url.path == f"/apis/{GROUP}/namespaces/{self.server.moon.namespace}/pods":
            answer = {"apiVersion": GROUP, "kind": "PodMetricsList", "metadata": {}, "items": list(self.server.usage(url.query))}
        else:
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_: object) -> None:
        """Requests are not logged."""


@contextlib.contextmanager
def resource_metrics(moon: Moon) -> Iterator[None]:
    """Serves the API during the block."""
    authority, context = Authority(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    bundle = base64.b64encode(authority.issue("metrics.default.svc")["ca.crt"].encode()).decode()
    context.load_cert_chain(authority.folder / "tls.crt", authority.folder / "tls.key")
    with Adapter(moon) as adapter:
        adapter.socket = context.wrap_socket(adapter.socket, server_side=True)
        for work in (adapter.sample, adapter.serve_forever):
            threading.Thread(target=work, daemon=True).start()
        kubectl("create", "service", "externalname", "metrics", f"--external-name={NODE_ADDRESS}")
        group, version = GROUP.split("/")
        service = {"name": "metrics", "namespace": "default", "port": adapter.server_port}
        priorities = {"groupPriorityMinimum": 100, "versionPriority": 1}
        spec = {"group": group, "version": version, "service": service, "caBundle": bundle, **priorities}
        apply({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": f"{version}.{group}"}, "spec": spec})
        try:
            kubectl("wait", "--for=condition=Available", f"apiservice/{version}.{group}")
            yield
        finally:
            kubectl("delete", f"apiservice/{version}.{group}")
            adapter.stop.set()
            adapter.shutdown()
