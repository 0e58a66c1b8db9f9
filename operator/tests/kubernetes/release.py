"""The upgrade from the previous release."""

from cluster import IMAGE, Moon, claim, get, install, kubectl, throughout, until
from load import LONGEST_PAUSE_SECONDS
from ports import serves_all_clients

OLD_IMAGE = "kvserver:previous"


def new_operator_leads() -> bool:
    holder = get("lease", "-n", "moon-system", "moon-operator")["spec"].get("holderIdentity") or ""
    pods = get("pods", "-n", "moon-system")["items"]
    return any(pod["metadata"]["name"] in holder for pod in pods if not pod["spec"]["containers"][0]["image"].endswith(":previous"))


def from_release() -> None:
    """The new operator takes over the clusters of the old one without a restart. Then their nodes get the new image."""
    install("--set=image.tag=previous", packaging="old/packaging")
    assert "moon-operator:previous" in kubectl("get", "deployments", "-n", "moon-system", "-o", "wide")
    plain, sharded = Moon("old"), Moon("old-shards")
    plain.create(image=OLD_IMAGE, voters=3, resources={"requests": {"cpu": "100m"}, "limits": {"memory": "1Gi"}})
    claim("old-backups")
    sharded.create(image=OLD_IMAGE, shards=2, zones=["a"], settings={"max_memory": "64MiB"}, backups={"claim": "old-backups"})

    def identities() -> list[object]:
        shards = plain.settle(3)["shards"] + sharded.settle(2, shards=2)["shards"]
        return [(shard["id"], shard["clusterNumber"], shard["slots"]) for shard in shards]

    before = identities()
    containers = plain.containers() | sharded.containers()
    with plain.checked_load() as load, sharded.checked_load():
        install()
        until("the new operator holds the Lease", new_operator_leads)
        throughout("no node restarts", 8, lambda: plain.containers() | sharded.containers() == containers)
        assert identities() == before
        for moon in (plain, sharded):
            moon.reports("Ready", "True")
            moon.reports("Degraded", "False")
            moon.patch(image=IMAGE)
        until("all nodes are new", lambda: not containers & (plain.containers() | sharded.containers()))
        assert identities() == before
        assert {pod["spec"]["containers"][0]["image"] for pod in plain.items("pods") + sharded.items("pods")} == {IMAGE}
        serves_all_clients(plain, is_strict=True)
    for moon in (plain, sharded):
        kubectl("delete", "mooncluster", moon.name)
    assert load.longest_ever <= LONGEST_PAUSE_SECONDS, f"writes paused for {load.longest_ever:.2f} s"
