"""Sends the same random commands to Valkey or Redis and to kvorum, and fails on a difference.

It flushes both servers. tests/e2e/tests/e2e/differential.rs starts them.
"""

import argparse
import sys
import time
from collections.abc import Iterator

import templates
from compare import Difference, Pair
from episodes import Episode, Step
from replies import Command, Connection, Reply, quote

DATA_CATEGORIES = {b"@read", b"@write", b"@transaction"}
SHRINK_SECONDS = 20


def replay(pair: Pair, steps: list[Step]) -> tuple[int, Difference] | None:
    """The first step whose replies differ."""
    for at, step in enumerate(steps):
        try:
            pair.run(step)
        except Difference as difference:
            return at, difference
    return None


def shrink(pair: Pair, steps: list[Step], difference: Difference) -> tuple[list[Step], Difference]:
    """Drops steps between the flush and the last one for as long as that one still differs."""
    end, size = time.monotonic() + SHRINK_SECONDS, len(steps) - 2
    while size > 0:
        at = 1
        while at < len(steps) - 1 and time.monotonic() < end:
            shorter = steps[:at] + steps[at:-1][size:] + steps[-1:]
            found = replay(pair, shorter)
            if found and found[0] == len(shorter) - 1:
                steps, difference = shorter, found[1]
            else:
                at += size
        size //= 2
    return steps, difference


def show(command: Command) -> str:
    more = f" … ({len(command)} words)" if len(command) > 30 else ""
    return " ".join(map(quote, command[:30])) + more


def run_episode(pair: Pair, steps: list[Step]) -> str | None:
    """A report if a reply or the final state differs."""
    if not (found := replay(pair, steps)):
        state = pair.state()
        if not (found := replay(pair, state)):
            return None
        steps, found = steps + state, (len(steps) + found[0], found[1])
    steps, difference = shrink(pair, steps[: found[0] + 1], found[1])
    tail = [show(command) for step in steps for command in step][-30:]
    return "\n".join([*tail, f"differs: {show(difference.command)}", str(difference)])


def data_commands(port: int) -> set[bytes]:
    """The commands that the server lists as reading or writing keys, or as running scripts."""

    def is_data(entry: Reply) -> bool:
        has_keys = bool(entry.items[8].items)
        is_pubsub = b"@pubsub" in entry.items[6].leaves()
        return (has_keys and not is_pubsub) or bool(DATA_CATEGORIES & set(entry.items[6].leaves()))

    entries = Connection(port, 2).call([b"COMMAND"]).items
    found = [e for e in entries if is_data(e) or any(map(is_data, e.items[9].items))]
    # CLUSTER reads keys, but a standalone redis-server refuses it. LOLWUT prints a version.
    return {entry.items[0].data.upper() for entry in found} - {b"CLUSTER", b"LOLWUT"}


def episodes(seed: str) -> Iterator[tuple[str, list[Step]]]:
    """The steps of each family, with the name of its reference server."""
    for reference, families in templates.MIXES:
        for number, family in enumerate(families):
            yield reference, Episode(f"{seed}/{number}", family, families).steps()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in templates.REFERENCE_SERVERS:
        parser.add_argument(f"--{name}", dest=name, type=int, help="its port, if it is installed")
    parser.add_argument("--kvorum", type=int, required=True, help="port of a kvorum node")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
    options = parser.parse_args()
    ports = {name: port for name in templates.REFERENCE_SERVERS if (port := vars(options)[name])}
    sent: list[bytes] = []
    required: set[bytes] = set()
    skipped: set[bytes] = set()
    failures = 0
    for seed in range(options.seed, options.seed + options.seeds):
        for protocol in (2, 3):
            pairs = {
                name: Pair(port, options.kvorum, protocol, name)
                for name, port in ports.items()
            }
            for reference, steps in episodes(f"{seed}/{protocol}"):
                names = {command[0] for step in steps for command in step}
                if reference not in pairs:
                    skipped |= names
                    continue
                required |= names
                if report := run_episode(pairs[reference], steps):
                    print(f"--- {reference}, seed {seed}, RESP{protocol}\n{report}", flush=True)
                    failures += 1
            sent += [name for pair in pairs.values() for name in pair.sent]
        if failures:
            break
    unsent = data_commands(options.kvorum) - set(sent)
    if excused := unsent & (skipped - required):
        print("skipped, their reference is not installed:", b" ".join(sorted(excused)).decode())
    if missing := unsent - excused:
        print("never sent:", b" ".join(sorted(missing)).decode())
    print(f"{len(sent)} commands of {len(set(sent))} names, {failures} differences")
    return 1 if failures or missing else 0


if __name__ == "__main__":
    sys.exit(main())
