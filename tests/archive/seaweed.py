"""A real S3 server, and a client for it that shares no code with Moon's."""

import contextlib
import hashlib
import hmac
import http.client
import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

from servers import HOST, TIMEOUT, Machine, wait

BUCKET = "moon"
KEY = "AKIAMOONTEST"
SECRET = "n0t/f0r+anyb0dy"


class Seaweed:
    """SeaweedFS with one bucket. It listens on loopback, with and without TLS, and sends no telemetry."""

    def __init__(self, machine: Machine, program: str) -> None:
        # It also takes its ports at 127.0.0.1, and names sockets in /tmp after them. So each run has others.
        first, directory = 14_000 + os.getpid() % 400 * 16, machine.directory / "seaweed"
        self.port, self.tls_port, self.ca = first, first + 1, directory / "ca.pem"
        directory.mkdir()
        identity = {"name": "moon", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin", "Read", "Write", "List"]}
        (directory / "identities.json").write_text(json.dumps({"identities": [identity]}))
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
        leaf = f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        for command in (f"{new} -subj /CN=ca -keyout ca.key -out ca.pem", f"{new} -subj /CN=s3 -keyout s3.key -out s3.pem {leaf}"):
            subprocess.run(command.split(), cwd=directory, capture_output=True, check=True)
        flags = [f"-dir={directory}", f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false"]
        flags += ["-master.electionTimeout=1s", "-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.minFreeSpace=0"]
        flags += ["-s3", "-s3.port.iceberg=0", f"-s3.port.https={self.tls_port}", "-s3.config=seaweed/identities.json"]
        flags += ["-s3.cert.file=seaweed/s3.pem", "-s3.key.file=seaweed/s3.key"]
        flags += [f"-{part}.localSocket={directory}/{part}.sock" for part in ("s3", "filer")]
        for number, part in enumerate(["s3", "master", "volume", "filer"]):
            flags += [f"-{part}.port={first + 4 * number}", f"-{part}.port.grpc={first + 4 * number + 2}"]
            machine.callback(Path(f"/tmp/seaweedfs-{part}-grpc-{first + 4 * number + 2}.sock").unlink, missing_ok=True)
        self.process = machine.start("seaweed", program, "server", *flags)
        wait("SeaweedFS starts", lambda: self.request("PUT", "") == b"")
        # The first object creates a volume, and the second waits until the server is 15 s old.
        # If uploads waited for that, each member would begin its own timeline of the archive.
        for _ in range(2):
            self.request("PUT", "warm-up", b"not empty")

    def url(self, prefix: str, has_tls: bool = False) -> str:
        endpoint = f"https://{HOST}:{self.tls_port}" if has_tls else f"http://{HOST}:{self.port}"
        return f"s3://{BUCKET}/{prefix}?endpoint={endpoint}"

    @contextlib.contextmanager
    def suspended(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def request(self, method: str, key: str, body: bytes = b"", query: dict[str, str] | None = None) -> bytes:
        """Sends a request with Signature Version 4 in its headers."""
        path = quote(f"/{BUCKET}/{key}".removesuffix("/"))
        options = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted((query or {}).items()))
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"{HOST}:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        canonical = "\n".join([method, path, options, *(f"{name}:{value}" for name, value in headers.items()), "", ";".join(headers), digest])
        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        signature = f"AWS4{SECRET}".encode()
        for text in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            signature = hmac.digest(signature, text.encode(), "sha256")
        proof = f"AWS4-HMAC-SHA256 Credential={KEY}/{scope}, SignedHeaders={';'.join(headers)}, Signature={signature.hex()}"
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port, timeout=TIMEOUT)) as connection:
            connection.request(method, f"{path}?{options}", body, {**headers, "authorization": proof})
            answer = connection.getresponse()
            content = answer.read()
        assert answer.status < 300, f"{method} {key}: {answer.status} {content[:300]!r}"
        return content

    def first_page(self, prefix: str) -> dict[str, str]:
        """Returns keys with their entity tags."""
        page = ElementTree.fromstring(self.request("GET", "", query={"list-type": "2", "prefix": prefix}))
        return {entry.findtext("{*}Key", ""): entry.findtext("{*}ETag", "") for entry in page.iterfind("{*}Contents")}
