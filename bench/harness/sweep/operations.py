"""Turns the text of a row into requests."""

import functools
import hashlib
import itertools
import random
import re
from collections.abc import Callable, Iterator

from harness.resp import bulk
from harness.sweep.data import Member, Value
from harness.sweep.scripts import SCRIPTS

NOTATION = """\
In a row, `;` joins the commands of one operation, and `|` separates operations that take turns on each key. Other notation:

  K       the next key of the shape     O       a random key              U       a new key or member
  M       a random member               N       an absent member          I       a random index
  SIZE    the number of members         LAST    the last index            R       a random number
  BIG     a rising time in ms           ID      a rising stream ID        V100    a value of 100 bytes
  $name   the digest of a script        SOURCE  a new script              P       the payload of DUMP
  M*10    ten members                   R,M*10  ten such pairs"""

# A row with turns uses at most so many keys, so that a short run ends with the data that it began with.
KEYS_OF_TURNS = 2500
MOST_DRAWN_MEMBERS = 50_000
FUTURE_MS = 1_800_000_000_000
# All rows share this counter, so that new keys stay new and stream IDs keep rising.
SERIALS = itertools.count(1_000_000)

# An encoded part of a request, or a function that returns one for each operation.
Piece = bytes | Callable[[], bytes]


def key_name(index: int) -> str:
    return f"k:{index:06}"


class Operations(Iterator[bytes]):
    """The endless operations of a row, as encoded requests. `fixed` has further words that stand for a constant."""

    def __init__(self, row: str, keys: int, value: Value, fixed: dict[str, bytes] | None = None) -> None:
        self.keys = min(keys, KEYS_OF_TURNS) if "|" in row else keys
        self.count = 0
        self.serial = 0
        names = shuffled(keys, keys, key_name)
        members = shuffled(value.size, MOST_DRAWN_MEMBERS, value.member)
        draw = random.Random(next(SERIALS)).random
        self.words: dict[str, Piece] = {
            "K": lambda: names[self.count % self.keys],
            "O": lambda: names[int(draw() * self.keys)],
            # The commands of an operation share their U, unless the row repeats a word.
            "U": lambda: bulk(f"new:{next(SERIALS) if '*' in row else self.serial}"),
            "M": lambda: members[int(draw() * len(members))],
            "N": bulk(value.member(value.size + 1)),
            "I": lambda: bulk(int(draw() * value.size)),
            "SIZE": bulk(value.size),
            "LAST": bulk(value.size - 1),
            "R": lambda: bulk(int(draw() * 1e6)),
            "BIG": lambda: bulk(FUTURE_MS + self.serial),
            "ID": lambda: bulk(f"{self.serial}-1"),
            "SOURCE": lambda: bulk(f"return {self.serial}"),
        }
        self.words |= {word: bulk(constant) for word, constant in (fixed or {}).items()}
        self.turns = [[piece for command in turn.split(";") for piece in self.pieces(command)] for turn in row.split("|")]

    def __next__(self) -> bytes:
        self.serial = next(SERIALS)
        turn = self.turns[self.count // self.keys % len(self.turns)]
        request = b"".join([piece if isinstance(piece, bytes) else piece() for piece in turn])
        self.count += 1
        return request

    def period(self) -> int:
        """Returns the number of operations after which each key has had each turn, or 1 for a row without turns."""
        return self.keys * len(self.turns) if len(self.turns) > 1 else 1

    def pieces(self, command: str) -> list[Piece]:
        words = [single for word in command.split() for single in repeated(word)]
        return [b"*%d\r\n" % len(words), *(self.words.get(word) or bulk(literal(word)) for word in words)]


def repeated(word: str) -> list[str]:
    """Expands a word such as `R,M*10`. A pattern such as `k:1*5` has no capital, and stays."""
    found = re.fullmatch(r"([\w,]*[A-Z][\w,]*)\*(\d+)", word)
    return found[1].split(",") * int(found[2]) if found else [word]


def literal(word: str) -> str:
    if re.fullmatch(r"V\d+", word):
        return "v" * int(word[1:])
    if word.startswith("$"):
        return hashlib.sha1(SCRIPTS[word[1:]].encode()).hexdigest()
    return word


@functools.lru_cache(2)
def shuffled(count: int, most: int, name: Member) -> list[bytes]:
    """Returns at most `most` of `count` encoded names, in a random order that is the same in each run."""
    return [bulk(name(index)) for index in random.Random(1).sample(range(count), min(count, most))]
