"""The operator on a real Kubernetes. `.ci/steps/kubernetes` runs it.

    scenario.py [PART...]    the functions of FIRST, INDEPENDENT, LOADED and LAST, by default all. Each part can run alone.

The operator runs as a pod, with the rights that its chart gives it.
"""

import contextlib
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import backups
import conditions
import disasters
import encryption
import life
import operators
import options
import ports
import release
import scaling
import static
from cluster import install, kubectl, until
from load import LONGEST_PAUSE_SECONDS, CheckedLoad, Refused

Part = Callable[[], None]

LONGEST_RUN_SECONDS = 1200
PARTS_AT_ONCE = 4

# It needs a Kubernetes without the operator.
FIRST: list[Part] = [release.from_release]
# Each has clusters of its own, and mostly waits. The longest come first.
INDEPENDENT: list[Part] = [scaling.drain, scaling.hpa, backups.bucket, backups.restore, disasters.lose_majority, disasters.recover_by_hand]
INDEPENDENT += [ports.strict_ports, disasters.lose_shard, encryption.tls, backups.restore_over_data, conditions.blind]
INDEPENDENT += [conditions.low_limit, conditions.waiting_pod, scaling.sharding_guard, options.pod_template, options.declarations]
INDEPENDENT += [static.static_manifests]
# They change the cluster `demo`, one after the other, under a checked load.
LOADED: list[Part] = [life.refuse, life.upgrade, life.rollout_restart, life.drop_status, life.kill_leader, life.lose_volume]
LOADED += [life.members, life.reads, life.hot_slot, life.memory]
# They change the operator.
LAST: list[Part] = [operators.standby]


def perform(part: Part, load: CheckedLoad | None = None) -> bool:
    """Runs a part, and prints its result."""
    began, note = time.monotonic(), ""
    try:
        part()
        if load:
            until("the load writes", load.is_writing)
            pause = load.take_longest_pause()
            note = f"   longest pause of a writer {pause:.2f} s"
            assert not load.faults, load.faults
            assert pause <= LONGEST_PAUSE_SECONDS or part is life.kill_leader, f"writes paused for {pause:.2f} s"
    except (AssertionError, LookupError, OSError, Refused, TypeError, ValueError):
        report = [f"kubernetes: {part.__name__} FAILED after {time.monotonic() - began:.0f} s", traceback.format_exc()]
        for question in ("get moonclusters -A -o wide", "get pods -A", "logs -n moon-system deployment/moon-operator --tail=20"):
            with contextlib.suppress(Refused):
                report.append(kubectl(*question.split()))
        print("\n".join(report))
        return False
    print(f"kubernetes: {part.__name__:<20}{time.monotonic() - began:4.0f} s{note}")
    return True


def main(names: list[str]) -> None:
    known = [part.__name__ for part in FIRST + INDEPENDENT + LOADED + LAST]
    if not set(names) <= set(known):
        sys.exit(f"the parts are: {' '.join(known)}")
    chosen = names or known
    first, independent, loaded, last = ([it for it in parts if it.__name__ in chosen] for parts in (FIRST, INDEPENDENT, LOADED, LAST))
    start = time.monotonic()
    kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    kubectl("label", "node", "node0", "topology.kubernetes.io/zone=a")

    results = {part: perform(part) for part in first}
    install()
    kubectl("apply", "--dry-run=server", "-f", "packaging/operator/operator.yaml")
    with ThreadPoolExecutor(PARTS_AT_ONCE) as pool:
        results |= zip(independent, pool.map(perform, independent), strict=True)
    if loaded:
        life.create()
        with life.demo.checked_load() as load:
            results |= {part: perform(part, load) for part in loaded}
        life.demo.delete()
    results |= {part: perform(part) for part in last}

    took = time.monotonic() - start
    if failed := [part.__name__ for part, has_passed in results.items() if not has_passed]:
        sys.exit(f"kubernetes: failed: {' '.join(failed)}")
    assert took <= LONGEST_RUN_SECONDS, f"it took {took:.0f} s"
    print(f"kubernetes: passed in {took:.0f} s")


if __name__ == "__main__":
    main(sys.argv[1:])
