"""The servers of a run: shards of three nodes, and HAProxy before the first shard."""

import socket
import ssl
from pathlib import Path

from harness.launcher import free_port
from harness.network import Site
from harness.programs import installed, output
from harness.script import Session
from harness.servers import Kvserver, Node, Server

# The port of each mode, relative to the Redis port.
OFFSETS = {"standalone": 0, "sentinel": 100, "cluster": 300}
SETTINGS = [
    "strict_ports=on",
    f"sentinel_port_offset={OFFSETS['sentinel']}",
    "replica_port_offset=200",
    f"cluster_port_offset={OFFSETS['cluster']}",
    # A busy machine must not cause an election.
    "election_ms=1000",
]

# All connections go to the first node that is ready, so a fault of node 0 hits every client.
HAPROXY = """\
global
    maxconn 1000
    nbthread 1
listen moon
    bind 127.0.0.1:{port}
    balance first
    option httpchk GET /readyz
    option redispatch
    timeout connect 1s
    timeout check 2s
    timeout client 1h
    timeout server 1h
    default-server inter 500ms fall 2 rise 1 {tls}
"""


class TlsSite(Site):
    """A CA and a certificate for all nodes. The connections of this site use TLS."""

    def __init__(self, directory: Path) -> None:
        self.ca, self.java_ca = directory / "ca.pem", directory / "ca.p12"
        ca_key, key, certificate = directory / "ca.key", directory / "node.key", directory / "node.pem"
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        output(*new, "-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign", "-keyout", ca_key, "-out", self.ca)
        leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{self.ip}"]
        output(*new, "-subj", "/CN=node", "-CA", self.ca, "-CAkey", ca_key, *leaf, "-keyout", key, "-out", certificate)
        output("keytool", "-importcert", "-noprompt", "-file", self.ca, "-keystore", self.java_ca, "-storepass", "public")
        self.context = ssl.create_default_context(cafile=self.ca)
        self.settings = [f"tls_ca={self.ca}", f"tls_cert={certificate}", f"tls_key={key}"]

    def connect(self, port: int, timeout: float) -> socket.socket:
        return self.context.wrap_socket(super().connect(port, timeout), server_hostname=self.ip)

    def environment(self) -> dict[str, str]:
        java = f"-Djavax.net.ssl.trustStore={self.java_ca} -Djavax.net.ssl.trustStorePassword=public"
        return {"TLS_CA": str(self.ca), "SSL_CERT_FILE": str(self.ca), "JAVA_TOOL_OPTIONS": java}


class Shard(Kvserver):
    def transfer(self, node: int) -> None:
        self.ctl("transfer", node)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        self.wait_for("become ready", lambda: self.is_ready() and all(node.page("/readyz").strip() == "ok" for node in self.nodes))


class Balancer(Server):
    def __init__(self, session: Session, targets: list[Node], tls: TlsSite | None) -> None:
        super().__init__(session, "HAProxy")
        self.targets, self.tls = targets, tls

    def start(self) -> None:
        port, conf = free_port(), self.directory / "haproxy.cfg"
        servers = "".join(f"    server node{id} {node.address} check port {node.http}\n" for id, node in enumerate(self.targets))
        conf.write_text(HAPROXY.format(port=port, tls=f"check-ssl ca-file {self.tls.ca}" if self.tls else "") + servers)
        self.add([installed("haproxy", "haproxy"), "-db", "-f", conf], port, site=self.tls)

    def is_ready(self) -> bool:
        return self.nodes[0].call("PING") == "PONG"


class Store:
    """Runs until the session ends. Node 0 of each shard leads at first."""

    def __init__(self, session: Session, shards: int, has_tls: bool) -> None:
        self.tls = TlsSite(session.directory) if has_tls else None
        settings = SETTINGS + (self.tls.settings if self.tls else [])
        self.shards: list[Shard] = []
        for number in range(shards):
            name = f"moon-{number}" if number else "moon"
            shard = Shard(session, 3, f"cluster={name}", *settings, sites=[self.tls or Site()] * 3, program=session.options.kvserver)
            session.enter_context(shard)
            shard.transfer(0)
            self.shards.append(shard)
        self.first = self.shards[0]
        if shards > 1:
            self.first.ctl("shard", "enable")
            for shard in self.shards[1:]:
                self.first.ctl("shard", "add", shard.peer_ports())
            self.first.ctl("shard", "rebalance")
        self.balancer = session.enter_context(Balancer(session, self.first.nodes, self.tls))

    def environment(self) -> dict[str, str]:
        """Returns the variables by which the programs find the store."""
        variables = {"STANDALONE": self.balancer.nodes[0].address}
        variables |= {f"NODE{id}": node.address for id, node in enumerate(self.first.nodes)}
        for mode in ("sentinel", "cluster"):
            variables[mode.upper()] = ",".join(f"127.0.0.1:{node.port + OFFSETS[mode]}" for node in self.first.nodes)
        return variables | (self.tls.environment() if self.tls else {})
