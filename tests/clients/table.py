"""The table of libraries in docs/develop/clients.md, which is also what a run must meet.

A cell has the symptoms that an event can cause, and the longest pause. Many symptoms depend on a
race, so a run may show fewer of them. The pause depends on the machine, and is not compared.
"""

import math
from dataclasses import dataclass, field
from functools import cache

from harness.programs import ROOT
from libraries import CLIENTS, Client
from load import Outcome

PAGE = ROOT / "docs/develop/clients.md"
COLUMNS = {"transfer": "transfer", "move": "move of slots", "restart": "rolling restart", "crash": "crash", "freeze": "frozen node"}
HEADER = ["library", "mode and port", "options", *COLUMNS.values()]
PORTS = {"standalone": "standalone, 21930", "sentinel": "Sentinel, 22030", "cluster": "cluster, 31930"}
# The words for each symptom. No cell can allow a lost write.
SYMPTOMS = {"errors": "may fail", "doubled": "may double", "stuck": "may hang"}


def symptoms(event: str, outcome: Outcome) -> set[str]:
    """Leaves out what the page says of all libraries at a frozen node."""
    return outcome.symptoms() - ({"errors", "doubled"} if event == "freeze" else set())


@dataclass
class Cell:
    symptoms: set[str] = field(default_factory=set)
    seconds: int = 0

    @staticmethod
    def parse(text: str) -> Cell:
        words = text.split(", ")
        found = {symptom for symptom, word in SYMPTOMS.items() if word in words}
        return Cell(found, int(words[-1][:-2]) if words[-1].endswith(" s") else 0)

    def __str__(self) -> str:
        words = [word for symptom, word in SYMPTOMS.items() if symptom in self.symptoms]
        return ", ".join(words + ([f"{self.seconds} s"] if "stuck" not in self.symptoms else []))

    def add(self, event: str, outcome: Outcome) -> None:
        self.symptoms |= symptoms(event, outcome) & set(SYMPTOMS)
        self.seconds = max(self.seconds, math.ceil(outcome.pause))


@cache
def label(client: Client) -> tuple[str, ...]:
    return (f"{client.library.title} {client.library.version()}", PORTS[client.mode], client.options or "default")


def line(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |\n"


def split_page() -> tuple[str, str, str]:
    """Returns the text before the rows, the rows, and the text after them."""
    head = line(HEADER) + "|---" * len(HEADER) + "|\n"
    page = PAGE.read_text()
    start = page.index(head) + len(head)
    end = page.index("\n\n", start - 1) + 1
    return page[:start], page[start:end], page[end:]


class Table:
    def __init__(self) -> None:
        rows = [row.strip("| ").split(" | ") for row in split_page()[1].splitlines()]
        self.rows = {tuple(row[:3]): dict(zip(COLUMNS, map(Cell.parse, row[3:]))) for row in rows}

    def cell(self, client: Client, event: str) -> Cell:
        return self.rows.setdefault(label(client), {column: Cell() for column in COLUMNS})[event]

    def has_todays_clients(self) -> bool:
        return list(self.rows) == [label(client) for client in CLIENTS]

    def write(self) -> None:
        before, _, after = split_page()
        rows = (line([*name, *map(str, self.rows[name].values())]) for name in map(label, CLIENTS) if name in self.rows)
        PAGE.write_text(before + "".join(rows) + after)
