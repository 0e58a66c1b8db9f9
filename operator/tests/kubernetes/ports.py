"""Strict ports, and the services that lead to them."""

from functools import partial

from cluster import Moon, get, kubectl, refusal, throughout, until
from load import Redis


def modes(moon: Moon) -> list[str]:
    """What the services for plain, cluster and Sentinel clients say they are."""
    clients = [moon.client(), moon.client("-cluster"), moon.client("-sentinel", 26379)]
    return [client.call("INFO", "server").split("redis_mode:")[1].split()[0] for client in clients]


def serves_all_clients(moon: Moon, is_strict: bool) -> None:
    expected = ["standalone", "cluster", "sentinel"] if is_strict else ["standalone"] * 3
    until(f"the services are {expected}", lambda: modes(moon) == expected)
    master = moon.client("-sentinel", 26379).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", moon.name)
    [[_, _, owner, *_]] = moon.client("-cluster").call("CLUSTER", "SLOTS")
    assert [int(master[1]), owner[1]] == [21930, 31930 if is_strict else 21930], (master, owner)
    for host, port, *_ in (master, owner):
        assert until(f"{host} resolves", partial(Redis, host, moon.password(), int(port))).call("SET", "a", "1") == "OK"


def strict_ports() -> None:
    """A new cluster has strict ports, also after the loss of its status. A cluster of an older operator has none, and can opt in."""
    moon = Moon("ports")

    def forget(path: str) -> None:
        kubectl("patch", "mooncluster", moon.name, "--subresource=status", "--type=json", "-p", f'[{{"op": "remove", "path": "{path}"}}]')

    def keeps_running_without(path: str, is_strict: bool) -> None:
        containers = moon.containers()
        forget(path)
        until("the default is recorded", lambda: moon.status().get("strictPortsByDefault") is is_strict)
        throughout("no node restarts", 5, lambda: moon.containers() == containers)
        serves_all_clients(moon, is_strict)

    moon.create()
    moon.settle(1)
    serves_all_clients(moon, True)
    assert "cluster support disabled" in refusal(lambda: moon.client().call("CLUSTER", "SLOTS"))
    assert {22030, 22130, 31930} <= {port["port"] for port in get("service", "ports-nodes")["spec"]["ports"]}
    keeps_running_without("/status", True)

    # An older operator leaves no record in the status or on the volumes.
    moon.delete()
    kubectl("annotate", "pvc", "-l", moon.selector, "moon.internal/strict-ports-")
    moon.create()
    moon.settle(1)
    keeps_running_without("/status/strictPortsByDefault", False)

    moon.patch(settings={"strict_ports": "on"})
    moon.settle(1)
    serves_all_clients(moon, True)
    kubectl("delete", "mooncluster", moon.name)
