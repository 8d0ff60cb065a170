"""Every verb of both clients, against real nodes."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from cluster import Cluster, until

from kvorum import (
    Absent,
    Client,
    Delete,
    Expire,
    Get,
    HasValue,
    HasVersion,
    Increment,
    InvalidRequest,
    Item,
    Present,
    Put,
    Unavailable,
    Written,
)

Connect = Callable[..., Client]


@pytest.mark.parametrize("keyspace", ["default", "eventual"])
def test_what_was_put_is_got_until_it_is_deleted(cluster: Cluster, connect: Connect, keyspace: str) -> None:
    client = connect(cluster.address(1), keyspace=keyspace)
    assert client.get("basic") is None
    written = client.put("basic", "käse")
    assert (written.was_live, written.acked >= 2) == (False, True)
    assert client.get(b"basic") == "käse".encode()
    assert client.item("basic") == Item(b"basic", "käse".encode(), written.version, 5, None)
    assert client.item("basic", header_only=True) == Item(b"basic", b"", written.version, 5, None)
    assert client.delete("basic").was_live
    assert client.get("basic") is None
    assert not client.delete("basic").was_live


def test_keys_and_values_are_any_bytes(client: Client) -> None:
    key, value = b"\xff\x00 bytes", bytes(range(256))
    client.put(key, value)
    assert client.get(key) == value
    client.put(key, b"")
    assert client.get(key) == b""


def test_a_value_with_a_time_to_live_goes(client: Client) -> None:
    client.put("mortal", "v", ttl=0.3)
    item = client.item("mortal")
    assert item is not None
    assert item.expires_at is not None
    assert 0 < item.expires_at - time.time() <= 0.3
    until("it is gone", lambda: client.get("mortal") is None, within_s=5)
    with pytest.raises(InvalidRequest, match="more than zero"):
        client.put("mortal", "v", ttl=0)


@pytest.mark.parametrize("keyspace", ["default", "eventual"])
def test_a_batch_has_a_result_for_each_operation(cluster: Cluster, connect: Connect, keyspace: str) -> None:
    client = connect(cluster.address(1), keyspace=keyspace)
    client.put("batch:1", "one")
    got, missing, put, deleted, wrong = client.batch(
        [Get("batch:1"), Get("batch:none"), Put("batch:2", "two"), Delete("batch:3"), Put("", "no key")]
    )
    assert isinstance(got, Item)
    assert (got.value, missing) == (b"one", None)
    assert isinstance(put, Written)
    assert isinstance(deleted, Written)
    assert isinstance(wrong, InvalidRequest)
    assert wrong.executed == "no"
    assert client.get("batch:2") == b"two"
    client.batch([Delete("batch:2")])
    assert client.get("batch:2") is None


def test_a_scan_finds_each_item_once_however_many_pages_it_takes(client: Client) -> None:
    wanted = {f"scan:{number}".encode(): b"%d" % number for number in range(2500)}
    for start in range(0, 2500, 500):
        client.batch([Put(key, value) for key, value in list(wanted.items())[start : start + 500]])
    found = [(item.key, item.value) for item in client.scan("scan:")]
    assert len(found) == len(wanted)
    assert dict(found) == wanted
    assert len(list(client.scan("scan:", limit=1200))) == 1200
    assert not list(client.scan("scan:", limit=0))
    assert {item.value for item in client.scan("scan:1", header_only=True)} == {b""}
    assert not list(client.scan("scan:none"))


def test_long_value_round_trips(client: Client) -> None:
    value = bytes(range(256)) * (80 << 10)
    client.put("long", value)
    assert client.get("long") == value
    client.delete("long")


def test_a_scan_of_large_values_takes_many_pages(client: Client) -> None:
    value = b"v" * 700_000
    for number in range(5):
        client.put(f"large:{number}", value)
    assert sorted(item.key[-1:] for item in client.scan("large:") if item.value == value) == [
        b"0",
        b"1",
        b"2",
        b"3",
        b"4",
    ]


def test_cas_stores_only_if_its_condition_holds(client: Client) -> None:
    client.delete("lock")
    first = client.cas("lock", "ann")
    assert first is not None
    assert client.cas("lock", "bob") is None
    assert client.cas("lock", "bob", expected="eve") is None
    assert client.cas("lock", "bob", expected="ann")
    assert client.cas("lock", "eve", version=first.version) is None
    item = client.item("lock")
    assert item is not None
    assert client.cas("lock", "eve", version=item.version, ttl=60)
    assert client.get("lock") == b"eve"
    with pytest.raises(InvalidRequest, match="not with both"):
        client.cas("lock", "x", expected="eve", version=item.version)


def test_incr_counts_and_refuses_words(client: Client) -> None:
    client.delete("visits")
    assert [client.incr("visits"), client.incr("visits", 41), client.incr("visits", -2)] == [1, 42, 40]
    client.put("visits", "many")
    with pytest.raises(InvalidRequest) as refused:
        client.incr("visits")
    assert refused.value.executed == "no"


def test_a_transaction_happens_as_a_whole_or_not_at_all(client: Client) -> None:
    a, b = "{account}a", "{account}b"
    client.put(a, "5")
    client.delete(b)
    client.delete("{account}c")
    done = client.txn(
        compare=[HasValue(a, "5"), Present(a), Absent(b)],
        then=[Increment(a, -5), Increment(b, 5), Get(b), Expire(b, 60), Expire("{account}c"), Delete(a)],
        otherwise=[Get(a)],
    )
    assert done.held
    got = done.results[2]
    assert isinstance(got, Item)
    assert got.value == b"5"
    assert done.results[:2] + done.results[3:5] == [0, 5, True, False]
    again = client.txn(compare=[HasVersion(b, got.version), Present(a)], then=[Delete(b)], otherwise=[Get(a)])
    assert (again.held, again.results, client.get(b)) == (False, [None], b"5")
    assert client.txn(then=[Put("left", "1"), Put("right", "2")]).held
    assert (client.get("left"), client.get("right")) == (b"1", b"2")


def test_a_failed_step_rolls_back_only_an_atomic_transaction(client: Client) -> None:
    number, word = "{atomic}number", "{atomic}word"
    client.batch([Put(number, "1"), Put(word, "abc")])
    steps = [Increment(number, 1), Increment(word, 1)]
    with pytest.raises(InvalidRequest, match="step at index 1"):
        client.txn(then=steps)
    with pytest.raises(InvalidRequest, match="step at index 1"):
        client.txn(compare=[Absent(word)], otherwise=steps, atomic=True)
    assert client.get(number) == b"1"
    applied, failed = client.txn(then=steps, atomic=False).results
    assert applied == 2
    assert isinstance(failed, InvalidRequest)
    assert client.txn(then=steps[:1], atomic=True).results == [3]


def test_what_needs_a_strong_keyspace_is_refused_in_an_eventual_one(
    cluster: Cluster, connect: Connect
) -> None:
    client = connect(cluster.address(1), keyspace="eventual")
    with pytest.raises(InvalidRequest) as refused:
        client.incr("n")
    assert refused.value.code == "NOTSTRONG"
    with pytest.raises(InvalidRequest) as refused:
        connect(cluster.address(1), keyspace="none").get("k")
    assert refused.value.code == "NOKEYSPACE"


def test_consistency_is_chosen_per_client_and_per_request(cluster: Cluster, connect: Connect) -> None:
    client = connect(cluster.address(1), consistency="stale:60000")
    client.put("level", "v")
    for level in ("lease", "safe", "follower", "quorum"):
        assert client.get("level", consistency=level) == b"v"
    with pytest.raises(InvalidRequest, match="stale:MILLISECONDS"):
        client.get("level", consistency="most")
    eventual = connect(cluster.address(1), keyspace="eventual", consistency="one")
    assert eventual.put("level", "v", consistency="all").acked == 3
    # A level of strong keyspaces is refused here, so it has arrived.
    with pytest.raises(InvalidRequest):
        eventual.get("level", consistency="lease")


def test_a_read_takes_no_answer_older_than_the_version_it_names(cluster: Cluster, connect: Connect) -> None:
    client = connect(cluster.addresses, keyspace="eventual", consistency="one", timeout=0.5)
    version = client.put("seen", "v").version
    assert client.get("seen", min_version=version) == b"v"
    later = client.put("another", "v").version
    with pytest.raises(Unavailable):
        client.get("seen", min_version=later)


def test_a_collection_reports_its_type_and_is_not_read_as_a_string(cluster: Cluster, client: Client) -> None:
    assert cluster.redis(1, "HSET typed:1 f v") == b":1"
    for read in (client.get, client.incr):
        with pytest.raises(InvalidRequest, match="WRONGTYPE"):
            read("typed:1")
    header = client.item("typed:1", header_only=True)
    assert header is not None
    assert (header.type, header.size) == ("hash", 0)
    assert list(client.scan("typed:")) == [header]
    assert client.cas("typed:1", "v") is None
    assert client.delete("typed:1").was_live
