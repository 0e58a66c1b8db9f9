"""The libraries, their programs and their modes. A `Client` is a row of the manual's table."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from harness.programs import ROOT, output

HERE = Path(__file__).resolve().parent
BUILT = ROOT / "target/clients"

GO = (f"{BUILT}/go",)
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{BUILT}/classes:{BUILT}/jars/*", "Main")
NODE = ("node", f"{HERE}/clients.js")
PYTHON = ("python3", f"{HERE}/clients.py")
RUBY = ("ruby", f"{HERE}/clients.rb")
PHP = ("php", f"{HERE}/clients.php")

# The files that pin versions.
PINS = {
    GO: ["go/go.mod"],
    JAVA: ["java/pom.xml"],
    NODE: ["package.json", "../applications/package.json"],
    PYTHON: ["../applications/requirements.txt"],
}
# The commands that print the versions of Debian's packages.
VERSIONS = {RUBY: ("ruby", "-rredis", "-e", "print Redis::VERSION"), PHP: ("php", "-r", "echo phpversion('redis');")}


@dataclass(frozen=True, eq=False)
class Library:
    title: str
    program: tuple[str, ...]
    # The text before the version in a file of PINS.
    package: str = ""
    modes: tuple[str, ...] = ("standalone", "sentinel", "cluster")
    # For some modes, the options of a second client, which its program calls tuned.
    options: dict[str, str] = field(default_factory=dict)
    # The list in which the values for a key arrive.
    stored_in: str = "%s"

    def version(self) -> str:
        if self.program in VERSIONS:
            return output(*VERSIONS[self.program])
        pins = "".join((HERE / file).read_text() for file in PINS[self.program])
        return re.findall(re.escape(self.package) + r"\D+(\d+\.\d+\.\d+)", pins)[0]


@dataclass(frozen=True)
class Client:
    library: Library
    mode: str
    options: str = ""
    # USER:PASSWORD. An empty user stands for a login with only a password.
    login: str = ""

    @property
    def name(self) -> str:
        return "/".join(filter(None, [self.library.title.split()[0], self.mode, "tuned" if self.options else self.login]))


# The modes of standalone clients that connect to one node, and are closed after one write.
NODE_MODES = ("node0", "node1", "node2")
GLIDE_MODES = ("standalone", "cluster")
REFRESH = {"cluster": "`enablePeriodicRefresh` 1 s, `REJECT_COMMANDS`"}
LIBRARIES = [
    Library("go-redis", GO, "go-redis/v9", options={"cluster": "`ClusterStateReloadInterval` 1 s"}),
    Library("rueidis", GO, "rueidis"),
    Library("asynq", GO, "asynq", stored_in="asynq:{%s}:pending"),
    Library("Jedis", JAVA, "jedis", options={"standalone": "`testOnBorrow`"}),
    Library("Lettuce", JAVA, "lettuce-core", options=REFRESH),
    Library("Redisson", JAVA, "redisson"),
    Library("Spring Data Redis and Session", JAVA, "spring-data-redis", options=REFRESH),
    Library("GLIDE for Node.js", NODE, "valkey-glide", GLIDE_MODES, dict.fromkeys(GLIDE_MODES, "`requestTimeout` 6 s")),
    Library("ioredis", NODE, '"ioredis"'),
    Library("node-redis", NODE, '"redis"'),
    Library("redis-py", PYTHON, "\nredis"),
    Library("redis-rb", RUBY),
    Library("phpredis", PHP),
]
CLIENTS = [
    Client(library, mode, options)
    for library in LIBRARIES
    for mode in library.modes
    for options in sorted({"", library.options.get(mode, "")})
]
