"""The operator's own processes."""

import contextlib
from typing import Any

from cluster import Moon, get, install, kill, kubectl, throughout, until
from metrics import scrape


def standby() -> None:
    """Of two operators only one acts. The other takes over when it is killed. A deleted object returns without a poll."""
    # With this interval, only a watch can start a pass within the time that the test waits.
    install("--set=replicas=2", "--set=interval=300")

    def pods(is_leader: bool) -> list[Any]:
        found = []
        for pod in get("pods", "-n", "moon-system")["items"]:
            with contextlib.suppress(OSError, KeyError):
                if f"moon_operator_is_leader {is_leader:d}" in scrape(pod["status"]["podIP"], 8080).splitlines():
                    found.append(pod)
        return found

    until("one operator leads, and one waits", lambda: len(pods(is_leader=True)) == len(pods(is_leader=False)) == 1)
    [leader], [other] = pods(is_leader=True), pods(is_leader=False)
    assert leader["metadata"]["name"] in get("lease", "-n", "moon-system", "moon-operator")["spec"]["holderIdentity"]
    for pod in (leader, other):
        [container] = pod["spec"]["containers"]
        for probe in ("livenessProbe", "readinessProbe"):
            scrape(pod["status"]["podIP"], 8080, container[probe]["httpGet"]["path"])

    moon = Moon("watched")
    moon.create()
    moon.settle(1)
    labels = ('name="watched"', 'type="Ready"', 'status="True"')

    def conditions(pod: Any) -> list[str]:
        return [line for line in scrape(pod["status"]["podIP"], 8080).splitlines() if all(label in line for label in labels)]

    until("the metrics have the condition", lambda: any(line.endswith(" 1") for line in conditions(leader)))
    assert "moon_operator_passes_total 0" in scrape(other["status"]["podIP"], 8080).splitlines()

    uid = get("service", moon.name)["metadata"]["uid"]
    kubectl("delete", "service", moon.name)
    until("the service is back", lambda: get("service", moon.name)["metadata"]["uid"] != uid, seconds=10)

    kill(leader)
    kubectl("delete", "pod", "-n", "moon-system", leader["metadata"]["name"], "--wait=false")
    moon.patch(readReplicas=1)
    moon.settle(2)
    throughout("one operator leads", 3, lambda: len(pods(is_leader=True)) == 1)
    kubectl("delete", "mooncluster", moon.name)
