"""What happens to the store while the clients write."""

import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import Failure
from harness.servers import PATIENCE
from libraries import NODE_MODES
from load import Load
from store import Store

# A node stays away until all clients have gone on without it, but at most for so many seconds.
OUTAGE = 20


def during(load: Load, *actions: Callable[[], object]) -> None:
    """Runs actions side by side while the clients write."""
    with ThreadPoolExecutor() as threads:
        futures = [threads.submit(action) for action in actions]
        load.run_until(lambda: all(future.done() for future in futures), PATIENCE)
        for future in futures:
            future.result()


def recover(load: Load) -> None:
    """All nodes are up, so every client must succeed."""
    if stuck := load.await_progress(PATIENCE):
        errors = {client.name: list(load.outcomes[client, load.event].errors)[-1:] for client in stuck}
        raise Failure(f"{load.event}: no progress, although all nodes are up: {errors}")


def start(_: Store, load: Load) -> None:
    # The first programs wait for the last ones, and leave them the CPU.
    load.send()
    load.await_replies(PATIENCE)
    recover(load)


def transfer(store: Store, load: Load) -> None:
    for node in (1, 0):
        during(load, *(partial(shard.transfer, node) for shard in store.shards))
        recover(load)


def restart(store: Store, load: Load) -> None:
    """Restarts three machines in turn. Each has one node of every shard."""
    for id, machine in enumerate(zip(*(shard.nodes for shard in store.shards))):
        during(load, *(node.stop for node in machine))
        load.await_progress(OUTAGE, but_mode=NODE_MODES[id])
        for node in machine:
            node.start()
        during(load, *(shard.wait_until_ready for shard in store.shards))
        recover(load)


def move(store: Store, load: Load) -> None:
    """Moves the keys of every writer to the other shard."""
    for slots, shard in (("2000-7500", 1), ("10000-15500", 0)):
        during(load, partial(store.first.ctl, "shard", "move", slots, "--to", shard))
        recover(load)


def strike(store: Store, load: Load, fault: signal.Signals) -> None:
    """Hits the leader at the worst moment: it has sent writes to its followers, and not replied."""
    leader, *followers = store.first.nodes
    if store.first.leader() is not leader:
        raise Failure("node 0 has lost the leadership without a fault: the machine is too busy")
    load.await_replies(PATIENCE)
    for node in followers:
        node.process.send_signal(signal.SIGSTOP)
    load.run_until(lambda: False, 0.2)
    leader.process.send_signal(fault)
    for node in followers:
        node.process.send_signal(signal.SIGCONT)
    load.await_progress(OUTAGE)


def crash(store: Store, load: Load) -> None:
    strike(store, load, signal.SIGKILL)
    store.first.nodes[0].process.wait()
    store.first.nodes[0].start()
    during(load, store.first.wait_until_ready)
    recover(load)


def freeze(store: Store, load: Load) -> None:
    strike(store, load, signal.SIGSTOP)
    store.first.nodes[0].process.send_signal(signal.SIGCONT)
    during(load, store.first.wait_until_ready)
    recover(load)
