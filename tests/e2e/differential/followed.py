"""Sends random commands to a server, and compares its replica with kvorum, which follows it too.

tests/e2e/tests/e2e/migrate/follow.rs starts them.
"""

import argparse
import subprocess
import sys

from main import episodes, show
from replies import Connection


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--password", required=True)
    parser.add_argument("--reference", required=True, help="whose commands the server has")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
    parser.add_argument("verify", nargs="+", help="the command that compares")
    options = parser.parse_args()
    source = Connection(options.port, 2)
    source.call([b"AUTH", options.password.encode()])
    sent = 0
    for seed in range(options.seeds):
        for reference, steps in episodes(f"followed/{seed}"):
            if reference != options.reference:
                continue
            # SWAPDB ends following, which has a test of its own.
            commands = [it for step in steps for it in step if b"SWAPDB" not in it]
            for command in commands:
                source.call(command)
            sent += len(commands)
            # WAIT covers the writes of this connection, so one must come last.
            source.call([b"SET", b"end", b"1"])
            is_applied = source.call([b"WAIT", b"2", b"20000"]).data == b"2"
            if not is_applied or subprocess.run(options.verify, check=False).returncode != 0:
                print(*map(show, commands[-30:]), f"seed {seed}, applied: {is_applied}", sep="\n")
                return 1
    print(f"{sent} commands")
    return 0 if sent else 1


if __name__ == "__main__":
    sys.exit(main())
