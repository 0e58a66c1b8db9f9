#!/usr/bin/env python3
"""Runs Redis libraries through maintenance and faults, and checks the table in docs/develop/clients.md.

Start it with .ci/steps/all-clients, which installs the libraries and passes its arguments on.
The logs of the nodes and of the libraries stay in target/clients/logs.
"""

import argparse
import contextlib
import re
import shutil
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

import logins
import stackexchange
from events import crash, freeze, move, restart, start, transfer
from harness import Failure
from harness.script import Session, duration, positive, progress, select
from harness.servers import PATIENCE
from libraries import BUILT, CLIENTS, Client
from load import Load, Outcome
from store import Store
from table import COLUMNS, Table, symptoms


@dataclass
class Scenario:
    shards: int
    events: list[Callable[[Store, Load], None]]
    has_tls: bool = False
    has_logins: bool = False


# Each fault has a new store and new clients, so that it finds all clients at the node that fails.
# Some libraries leave the former master a second after a transfer. So only a restart follows it, which has transfers of its own.
SCENARIOS = {
    "planned": Scenario(1, [transfer, restart]),
    "planned-shards": Scenario(2, [move, transfer, restart]),
    "planned-tls": Scenario(2, [move, transfer, restart], has_tls=True),
    "logins": Scenario(1, [restart], has_logins=True),
    "crash": Scenario(1, [crash]),
    "crash-shards": Scenario(2, [crash]),
    "freeze": Scenario(1, [freeze]),
    "freeze-shards": Scenario(2, [freeze]),
}


def play(name: str, clients: list[Client], options: argparse.Namespace) -> dict[tuple[Client, str], Outcome]:
    scenario, logs = SCENARIOS[name], BUILT / "logs" / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    with Session(options) as session:
        store = Store(session, scenario.shards, scenario.has_tls)
        for number, server in enumerate([*store.shards, store.balancer]):
            for node in server.nodes:
                session.callback(shutil.copy, node.log, logs / f"server-{number}-{node.log.name}")
        if scenario.has_logins:
            logins.prepare(store.first, options.keys)
        load = session.enter_context(contextlib.closing(Load(clients, store.environment(), logs, options.interval)))
        session.callback(report, name, load.outcomes)
        for event in [start, *scenario.events]:
            load.event = event.__name__
            progress(f"{name}: {load.event}")
            event(store, load)
            load.await_replies(PATIENCE)
            stackexchange.replay(store)
        load.compare(store.first.leader())
        if scenario.has_logins:
            logins.check(store.first, load)
        return load.outcomes


def report(scenario: str, outcomes: dict[tuple[Client, str], Outcome]) -> None:
    width = max((len(client.name) for client, _ in outcomes), default=0)
    print(f"{scenario:{10 + width}} writes errors lost doubled  pause")
    for (client, event), it in outcomes.items():
        counts = f"{it.writes:6} {it.errors.total():6} {it.lost:4} {it.doubled:7} {it.pause:4.1f} s"
        print(f"{event:9} {client.name:{width}} {counts}{' stuck' if it.is_stuck else ''}", flush=True)
        for error, count in it.errors.most_common(3):
            print(f"    {count} x {error[:300]}")


def main(options: argparse.Namespace) -> None:
    clients = [client for client in CLIENTS if re.search(options.clients, client.name)]
    if not clients:
        raise Failure(f"no client matches {options.clients}")
    table = Table()
    if clients == CLIENTS and not options.write and not table.has_todays_clients():
        raise Failure("docs/develop/clients.md has other libraries, versions or options: run with --write")
    complaints = []
    for name in select("scenario", options.scenarios, list(SCENARIOS)):
        if SCENARIOS[name].has_logins:
            # The table does not apply: a client of one node fails while that node is down.
            play(name, logins.variants(clients), options)
            progress(f"{name}: no login was refused")
            continue
        # The start comes last, when --write has filled the cell that it needs.
        for (client, event), outcome in reversed(play(name, clients, options).items()):
            # The start may cost a client what the mildest event does, such as a short timeout.
            cell = table.cell(client, event if event in COLUMNS else "transfer")
            if options.write and event in COLUMNS:
                cell.add(event, outcome)
            complaints += [f"{name}: {event}: {client.name}: {symptom}" for symptom in sorted(symptoms(event, outcome) - cell.symptoms)]
        if options.write:
            table.write()
    if complaints:
        raise Failure("\n".join(["the table in docs/develop/clients.md does not allow this:", *complaints]))
    progress(f"the table is true for {len(clients)} clients")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kvserver", type=Path)
    parser.add_argument("scenarios", nargs="*", help=f"{', '.join(SCENARIOS)}; all by default")
    parser.add_argument("--clients", default="", metavar="REGEX", help="only clients with such a name, such as Jedis/cluster")
    parser.add_argument("--interval", type=duration, default=0.1, help="seconds between the writes of a writer (%(default)s)")
    parser.add_argument("--keys", type=positive, default=300_000, help="keys that a node loads in the scenario logins (%(default)s)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for the nodes")
    parser.add_argument("--write", action="store_true", help="add the results to the table; delete a row first to measure it anew")
    parser.set_defaults(programs=None, no_build=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main(parser.parse_intermixed_args())
    except Failure as failure:
        sys.exit(f"clients: FAILED: {failure}")
