"""Moves money between two accounts, whole or not at all. Arguments: addresses of nodes."""

import sys

from kvorum import Client, HasVersion, Increment, OutcomeUnknown

# What is in braces decides where a key lies: a transaction has the keys of one place.
FROM, TO, AMOUNT = "{bank}ann", "{bank}bob", 5

with Client(sys.argv[1:] or "127.0.0.1:50051") as client:
    client.put(FROM, "12")
    client.put(TO, "0")
    while (account := client.item(FROM)) and int(account.value) >= AMOUNT:
        try:
            done = client.txn(
                compare=[HasVersion(FROM, account.version)],
                then=[Increment(FROM, -AMOUNT), Increment(TO, AMOUNT)],
                atomic=True,
            )
        except OutcomeUnknown as unknown:
            sys.exit(f"read both accounts before you decide: {unknown}")
        print("moved" if done.held else "somebody else was faster", done.results)
