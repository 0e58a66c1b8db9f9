"""What users declare beside the size of a cluster."""

from functools import partial

from cluster import Moon, apply, get, kubectl, refusal, secret, until
from load import Redis


def pod_template() -> None:
    """Labels, a priority, another user and a sidecar reach the pod. What the operator depends on is refused."""
    moon = Moon("extended")
    apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "databases"}, "value": 1000})
    restricted = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    containers = [
        {"name": "kvserver", "env": [{"name": "TEAM", "value": "shop"}]},
        {"name": "sidecar", "image": "pause:1", "securityContext": restricted},
    ]
    user = {"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 1000}
    spec = {"priorityClassName": "databases", "securityContext": user, "containers": containers, "terminationGracePeriodSeconds": 5}
    template = {"metadata": {"labels": {"team": "shop"}, "annotations": {"example.com/owner": "shop"}}, "spec": spec}
    moon.create(podTemplate=template, resources={"requests": {"cpu": "0.05"}})
    moon.settle(1)
    assert moon.client().call("SET", "a", "1") == "OK"
    [pod] = moon.items("pods")
    assert pod["metadata"]["labels"]["team"] == pod["metadata"]["annotations"]["example.com/owner"] == "shop"
    assert pod["spec"]["priority"] == 1000 and pod["spec"]["securityContext"].items() >= {**user, "runAsNonRoot": True}.items()
    node, sidecar = pod["spec"]["containers"]
    assert {"name": "TEAM", "value": "shop"} in node["env"] and node["resources"]["requests"] == {"cpu": "50m"}
    assert sidecar["name"] == "sidecar"
    wrong = {"spec": {"containers": [{"name": "kvserver", "command": ["other"]}]}}
    assert "podTemplate" in refusal(partial(moon.patch, "--dry-run=server", podTemplate=wrong))
    kubectl("delete", "mooncluster", moon.name)


def declarations() -> None:
    """The service, the settings and the users are as in the resource. The users change without a restart."""
    moon = Moon("declared")
    secret("shop-password", {"password": "first"})
    shop = {"name": "shop", "passwordSecret": "shop-password", "rules": "~shop:* +@all -@dangerous"}
    service = {"type": "NodePort", "annotations": {"example.com/internal": "true"}}
    moon.create(service=service, settings={"maxmemory_policy": "allkeys-lru"}, users=[shop])
    moon.settle(1)
    containers, admin = moon.containers(), moon.client()
    assert admin.call("CONFIG", "GET", "maxmemory-policy") == ["maxmemory-policy", "allkeys-lru"]
    found = get("service", moon.name)
    assert found["spec"]["type"] == "NodePort" and found["metadata"]["annotations"]["example.com/internal"] == "true"

    def log_in(password: str) -> Redis:
        client = Redis(moon.host, "")
        client.call("AUTH", "shop", password)
        return client

    client = until("the user exists", lambda: log_in("first"))
    assert client.call("SET", "shop:1", "a") == "OK" and "NOPERM" in refusal(lambda: client.call("GET", "other"))
    admin.call("ACL", "SETUSER", "visitor", "on", ">visit")
    secret("shop-password", {"password": "second"})
    until("the user has the new password", lambda: log_in("second"))
    assert "WRONGPASS" in refusal(lambda: log_in("first"))
    moon.patch(users=None, service=None)
    until("only the declared user is deleted", lambda: admin.call("ACL", "USERS") == ["default", "visitor"])
    until("the service is as by default", lambda: get("service", moon.name)["spec"]["type"] == "ClusterIP")
    assert moon.containers() == containers
    assert moon.settle(1)["observedGeneration"] == moon.resource()["metadata"]["generation"]
    kubectl("delete", "mooncluster", moon.name)
