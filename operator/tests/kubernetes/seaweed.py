"""A real S3 server, in the network of the Kubernetes node."""

import contextlib
import http.client
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from cluster import NODE_ADDRESS, Authority, secret, until

KEY, SECRET = "AKIAMOONTEST", "n0t/f0r+anyb0dy"
PORTS = {"s3": 13000, "master": 13004, "volume": 13008, "filer": 13012}
TLS_PORT = 13001


def url(prefix: str) -> str:
    return f"s3://moon/{prefix}?endpoint=https://{NODE_ADDRESS}:{TLS_PORT}"


def create_bucket() -> bool:
    """A bucket is a directory of the filer."""
    with contextlib.closing(http.client.HTTPConnection(NODE_ADDRESS, PORTS["filer"], timeout=10)) as connection:
        connection.request("POST", "/buckets/moon/")
        return connection.getresponse().status < 300


@contextlib.contextmanager
def s3_server() -> Iterator[dict[str, str]]:
    """Runs SeaweedFS with TLS and without telemetry. Yields the value for `spec.s3`."""
    authority = Authority()
    folder = authority.folder
    secret("s3-ca", {"ca.crt": authority.issue(NODE_ADDRESS)["ca.crt"]})
    secret("s3-keys", {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET})
    identity = {"name": "moon", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Read", "Write", "List"]}
    (folder / "identities.json").write_text(json.dumps({"identities": [identity]}))
    flags = [f"-dir={folder}", f"-ip={NODE_ADDRESS}", f"-ip.bind={NODE_ADDRESS}", "-master.telemetry=false"]
    flags += ["-master.electionTimeout=1s", "-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.minFreeSpace=0"]
    flags += ["-s3", "-s3.port.iceberg=0", f"-s3.port.https={TLS_PORT}", "-s3.config=identities.json"]
    flags += ["-s3.cert.file=tls.crt", "-s3.key.file=tls.key"]
    flags += [f"-{part}.localSocket={folder}/{part}.sock" for part in ("s3", "filer")]
    for part, port in PORTS.items():
        flags += [f"-{part}.port={port}", f"-{part}.port.grpc={port + 2}"]
    with (folder / "log").open("w") as log, subprocess.Popen(["weed", "server", *flags], cwd=folder, stdout=log, stderr=log) as server:
        try:
            until("SeaweedFS starts", create_bucket)
            yield {"credentialsSecret": "s3-keys", "caSecret": "s3-ca"}
        finally:
            server.kill()
            for part, port in PORTS.items():
                Path(f"/tmp/seaweedfs-{part}-grpc-{port + 2}.sock").unlink(missing_ok=True)
