"""A lock with an end, held by one client at a time. Arguments: addresses of nodes."""

import sys

from kvorum import Client, HasValue
from kvorum import Delete as Release

with Client(sys.argv[1:] or "127.0.0.1:50051") as client:
    if client.cas("lock:reports", "worker-7", ttl=30):
        print("worker-7 has the lock for 30 seconds")
        # Only its own: if the time is over, somebody else may have the lock by now.
        client.txn(
            compare=[HasValue("lock:reports", "worker-7")], then=[Release("lock:reports")], atomic=True
        )
    else:
        print("somebody else has the lock")
