"""A Celery producer and worker with default settings; tests/e2e/job_queues.rs has the protocol."""

import itertools
import subprocess
import sys

from celery import Celery

URL = f"redis://127.0.0.1:{sys.argv[1]}/0"
app = Celery("jobs", broker=URL, backend=URL)


def record(name, number):
    with open(name, "a") as file:
        file.write(f"{number}\n")


@app.task(name="double")
def double(number):
    record("ran", number)
    return number * 2


def produce():
    numbers = itertools.count(1)
    for line in sys.stdin:
        results = {}
        for number in itertools.islice(numbers, int(line)):
            try:
                results[number] = double.delay(number)
                record("accepted", number)
            except Exception as error:  # noqa: BLE001 (any error means "not accepted")
                print(f"task {number} was not accepted: {error!r}", file=sys.stderr)
        for number, result in results.items():
            assert result.get() == number * 2
    assert app.control.ping(timeout=30, limit=1), "the worker answers a broadcast"


if __name__ == "__main__":
    if sys.argv[2] == "worker":
        app.worker_main(["--quiet", "worker"])
    else:
        # The worker ends with this process, also if that is killed.
        command = [
            "setpriv",
            "--pdeathsig",
            "TERM",
            sys.executable,
            __file__,
            sys.argv[2],
            "worker",
        ]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as worker:
            try:
                produce()
            finally:
                worker.terminate()
