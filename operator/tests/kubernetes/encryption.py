"""A cluster with TLS."""

import ssl

from cluster import Authority, Moon, secret, until
from load import Redis, Refused


def tls() -> None:
    """All three kinds of clients verify the nodes. A renewed certificate needs no restart, and a leader is replaced over TLS."""
    authority = Authority()
    moon = Moon("secure", tls=authority.trust)
    hosts = [moon.host, "secure-cluster.default.svc", "secure-sentinel.default.svc", "*.secure-nodes.default.svc.cluster.local"]
    secret("secure-tls", authority.issue(*hosts))
    moon.create(voters=3, tls={"secret": "secure-tls"})
    leader = moon.settle(3)["leaders"]
    moon.reports("Degraded", "False")
    assert moon.client().call("SET", "greeting", "hello") == "OK"
    for context in (None, Authority().trust):
        try:
            Redis(moon.host, moon.password(), tls=context)
        except (OSError, Refused, ValueError):
            continue
        raise AssertionError("a client got in without TLS, or with another CA")
    master = moon.client("-sentinel", 26379).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "secure")
    [[_, _, owner, *_]] = moon.client("-cluster").call("CLUSTER", "SLOTS")
    for host, port, *_ in (master, owner):
        assert Redis(host, moon.password(), int(port), moon.tls).call("GET", "greeting") == "hello"

    def certificates() -> set[bytes]:
        served = (ssl.get_server_certificate((pod["status"]["podIP"], 21930), timeout=5) for pod in moon.items("pods"))
        return set(map(ssl.PEM_cert_to_DER_cert, served))

    with moon.checked_load():
        containers, renewed = moon.containers(), authority.issue(*hosts)
        secret("secure-tls", renewed)
        # The kubelet updates the volume of a Secret each minute, and when the pod changes.
        moon.kubectl("annotate", "pods", "-l", moon.selector, "example.com/renewed=true")
        until("all nodes have the new certificate", lambda: certificates() == {ssl.PEM_cert_to_DER_cert(renewed["tls.crt"])})
        assert moon.containers() == containers
        moon.kubectl("delete", "pod", leader)
        until("another node leads", lambda: moon.status()["leaders"] not in (leader, "none"))
        moon.settle(3)
    moon.delete()
