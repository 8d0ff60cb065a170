"""Expands the templates into episodes: seeded sequences of commands that begin with a flush."""

import hashlib
import random
import re
from collections.abc import Callable

import templates
from replies import Command

# Commands that are sent in one pipeline.
Step = list[Command]

TYPES = ["string", "hash", "list", "set", "zset", "stream"]
STEPS_PER_EPISODE = 200
# None is a small positive number, which as a TTL would race with the test.
BAD_ARGUMENTS = ["0", "-1", "abc", "1.5", " 1", "+1", "01", "nan", "(", "NX", "COUNT", "LIMIT"]
BAD_ARGUMENTS += ["-9223372036854775809", "1-x"]
# As a timeout it overflows in Redis, with a result that depends on the processor.
TOO_LARGE = "9223372036854775808"
TOKEN = re.compile(r"\}\+|[][(){}|;]|[^][(){}|;\s]+")


class Key(bytes):
    """An argument that is a key, which corruption leaves alone."""


def lines(family: str) -> list[str]:
    """The templates of a family, with a choice of command names expanded so that each is sent."""
    expanded = []
    for line in family.strip().splitlines():
        if choice := re.fullmatch(r"(!?)\(([A-Z_|]+)\)(.*)", line):
            expanded += [choice[1] + name + choice[3] for name in choice[2].split("|")]
        else:
            expanded.append(line)
    return expanded


class Episode:
    """One family's commands, mixed with a few of all others."""

    def __init__(self, seed: str, family: str, families: list[str]) -> None:
        self.random = random.Random(seed)
        self.family = family
        self.families = families
        # The number of distinct elements: few make commands collide, many make collections large.
        self.width = self.random.choice([6, 40, 1000])
        self.is_numeric = self.random.random() < (0.7 if family == templates.SORTING else 0.1)
        self.ids = ["10000000-0"]
        self.script = templates.LUA[0]
        self.arguments = self.argument_makers()

    def steps(self) -> list[Step]:
        own = lines(self.family)
        everything = [line for family in self.families for line in lines(family)]
        deck = own * (STEPS_PER_EPISODE // len(own)) + self.random.sample(everything, 20)
        self.random.shuffle(deck)
        setup = [self.expand(line) for line in lines(templates.SETUP)]
        return setup + [self.step(line, own) for line in deck]

    def step(self, template: str, family: list[str]) -> Step:
        if template.startswith("!"):
            return self.expand(template)
        command, dice = self.command(template), self.random.random()
        if dice < 0.1:
            return [[b"EVAL", self.random.choice(templates.WRAPPERS), b"0", *command]]
        # Inside MULTI, a blocking command whose timeout was corrupted cannot wait for ever.
        if dice < 0.2 or self.may_wait_long(command):
            others = [line for line in family if not line.startswith("!")] or [template]
            more = self.random.choices(others, k=self.random.randrange(4))
            return [[b"MULTI"], command, *map(self.command, more), [b"EXEC"]]
        return [command]

    @staticmethod
    def may_wait_long(command: Command) -> bool:
        if b"BLOCK" in command:
            return b"5" not in command[command.index(b"BLOCK") + 1 :][:1]
        if command[0] in (b"BLMPOP", b"BZMPOP"):
            return command[1] != b"0.01"
        return command[0].startswith((b"BL", b"BR", b"BZ")) and command[-1] != b"0.01"

    def command(self, template: str) -> Command:
        """One command; every tenth has an argument dropped, replaced or added."""
        [command] = self.expand(template)
        if self.random.random() < 0.1:
            at = self.random.randrange(1, len(command) + 1)
            choices = BAD_ARGUMENTS if "<timeout>" in template else [*BAD_ARGUMENTS, TOO_LARGE]
            bad = self.random.choice(choices).encode()
            if at == len(command) or isinstance(command[at], Key):
                command.append(bad)
            else:
                command[at : at + 1] = self.random.choice([[], [bad], [bad]])
        return command

    def expand(self, template: str) -> Step:
        step: Step = [[]]
        for word in self.words(TOKEN.findall(template.lstrip("!"))):
            if word == ";":
                step.append([])
            elif word.startswith("<"):
                made = self.arguments[word[1:-1]]()
                step[-1].append(made if isinstance(made, bytes) else str(made).encode("latin-1"))
            else:
                step[-1].append(word.encode())
        return step

    def words(self, tokens: list[str]) -> list[str]:
        """Chooses one of the alternatives in `tokens`, and resolves its groups."""
        alternatives: list[list[list[str]]] = [[]]
        depth = 0
        for token in tokens:
            if depth > 0:
                alternatives[-1][-1].append(token)
            elif token == "|":
                alternatives.append([])
            else:
                alternatives[-1].append([token])
            depth += (token in ("[", "(", "{")) - (token in ("]", ")", "}", "}+"))
        words = []
        for group in self.random.choice(alternatives):
            if len(group) == 1:
                words += group
                continue
            for _ in range(self.repetitions(group[-1])):
                words += self.words(group[1:-1])
        return words

    def repetitions(self, closer: str) -> int:
        if closer == ")":
            return 1
        if closer == "]":
            return int(self.random.random() < 0.4)
        if closer == "}+" and self.random.random() < 0.3:
            return self.random.randint(1, min(self.width, 400))
        return self.random.randint(1, 3)

    def key(self, kind: str) -> Key:
        if self.random.random() < 0.04:
            kind = self.random.choice(TYPES)
        return Key(f"{kind}:{self.random.choice([0, 0, 0, 1, 1, 2])}".encode())

    def element(self) -> str:
        number = self.random.randrange(self.width)
        if self.is_numeric or number % 3 == 0:
            return str(number - 3)
        if number in (4, 5):
            return ["", "\x01\x00\xff\r\n"][number - 4]
        # Long elements differ only after a common prefix.
        length = 5000 if number % 97 == 37 else 300 if number % 7 == 1 else 1
        return "w" * length + str(number)

    def size(self) -> int:
        return self.random.randrange(self.random.choice([4, self.width, self.width]))

    def fraction(self) -> str:
        """A number whose sums are exact in any order and any floating-point type."""
        return f"{self.random.randint(-2 * self.width, 2 * self.width) / 4:g}"

    def score(self) -> str:
        if self.random.random() < 0.03:
            return self.random.choice(["inf", "-inf", "+inf", "1e3", "0"])
        return self.fraction()

    def new_id(self) -> str:
        millis, sequence = map(int, self.ids[-1].split("-"))
        if self.random.random() < 0.3:
            self.ids.append(f"{millis}-{sequence + 1}")
            return self.random.choice([self.ids[-1], f"{millis}-*"])
        self.ids.append(f"{millis + self.random.randint(1, 3)}-0")
        return self.ids[-1]

    def old_id(self) -> str:
        chosen = self.random.choice(self.ids[-self.random.choice([5, 30, 1000]) :])
        return chosen if self.random.random() < 0.9 else chosen.split("-")[0]

    def new_script(self) -> str:
        self.script = self.random.choice(templates.LUA)
        return self.script

    def new_library(self) -> str:
        flags = self.random.choice(["", "'no-writes'", "'allow-oom', 'no-cluster'", "'none'"])
        callback = f"function(KEYS, ARGV) {self.random.choice(templates.LUA)} end"
        fields = f"function_name = 'f', callback = {callback}, flags = {{{flags}}}"
        return f"#!lua name=lib\nredis.register_function{{{fields}}}"

    def argument_makers(self) -> dict[str, Callable[[], bytes | str | int]]:
        pick, between = self.random.choice, self.random.randint

        def seconds() -> int:
            """Far apart, so that GT and LT do not depend on the clock; seldom in the past."""
            return between(1, 500_000) * 1000 if self.random.random() < 0.95 else pick([0, -5])

        def unix() -> int:
            return 4_000_000_000 + seconds() if self.random.random() < 0.95 else 1000

        return {
            "string": lambda: self.key("string"),
            "hash": lambda: self.key("hash"),
            "list": lambda: self.key("list"),
            "set": lambda: self.key("set"),
            "zset": lambda: self.key("zset"),
            "stream": lambda: self.key("stream"),
            "key": lambda: self.key(pick(TYPES)),
            "lex": lambda: Key(pick([b"lex:0", b"lex:0", b"lex:1"])),
            "geo": lambda: Key(pick([b"geo:0", b"geo:0", b"geo:1"])),
            "hll": lambda: Key(pick([b"hll:0", b"hll:0", b"hll:1", b"hll:2"])),
            "empty": Key,
            # Some commands of Valkey take any word in its place.
            "fields": lambda: Key(b"FIELDS"),
            "longitude": lambda: f"{self.random.uniform(*pick([(10, 14), (-180, 180)])):.6f}",
            "latitude": lambda: f"{self.random.uniform(*pick([(40, 44), (-85, 85)])):.6f}",
            "distance": lambda: between(0, 10 ** between(2, 5)),
            "library": self.new_library,
            "weight": lambda: "w:" + self.element()[-20:],
            "weights": lambda: "h:" + self.element()[-20:],
            "element": self.element,
            "value": self.element,
            "text": lambda: "".join(self.random.choices("abc", k=between(0, 20))),
            "pattern": lambda: pick(["*", "w*", "*1", "[0-4]*", "?", "w[^1]?", "\\w*"]),
            "size": self.size,
            "index": lambda: pick([self.size(), self.size(), -1 - self.size(), 0, -1]),
            "offset": lambda: pick([0, 1, self.size(), -1]),
            "count": lambda: pick([0, 1, 1, 2, 3, 10, self.size(), -1]),
            "integer": lambda: pick([between(-9, 9), between(-9, 9), 2**63 - 1, -(2**63)]),
            # Near -2^63, Redis's range check overflows and saturates to the maximum.
            "bits": lambda: pick([between(-9, 9), between(-9, 9), 2**63 - 1, -(2**62)]),
            "number": lambda: pick([str(between(-99, 99)), self.fraction()]),
            "fraction": self.fraction,
            "float": lambda: pick(["0.1", "1e-7", "1e21", "-3.3", "1e308", "1e-300", "0x10", "1e"]),
            "score": self.score,
            "bound": lambda: pick(["-inf", "+inf", self.score(), self.score(), "(" + self.score()]),
            "lexbound": lambda: pick(["-", "+", "[" + self.element(), "(" + self.element()]),
            "seconds": seconds,
            "millis": lambda: seconds() * 1000,
            "unix": unix,
            "unixms": lambda: unix() * 1000,
            "timeout": lambda: pick(["0.01"] * 6 + ["0", "-1"]),
            "newid": self.new_id,
            "id": self.old_id,
            "from": lambda: pick(["0", "$", self.old_id()]),
            "idbound": lambda: pick(["-", "+", self.old_id(), "(" + self.old_id()]),
            "idle": lambda: pick([0, 0, 100_000_000]),
            "group": lambda: pick(["g0", "g0", "g0", "g1"]),
            "consumer": lambda: pick(["alice", "bob", "c" * 300]),
            "script": self.new_script,
            "sha": lambda: hashlib.sha1(self.script.encode()).hexdigest(),
            "trim": lambda: templates.TRIM_TWICE,
        }
