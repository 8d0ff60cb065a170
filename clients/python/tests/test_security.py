"""A cluster with certificates and users, and the client of the Raft reference system."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import SECRET, Cluster, run

from kvorum import Client, InvalidRequest, KVStoreClient, Tls, Unavailable
from kvorum.kvstore import signed_token

Connect = Callable[..., Client]


class Guarded:
    """A node that speaks TLS only and wants to know who asks: ann may use the keys ``ann:…``."""

    def __init__(self, folder: Path) -> None:
        certs, users = folder / "certs", folder / "users.toml"
        run("cert", "init", "--dir", certs)
        run("cert", "issue", "--dir", certs, "--node", "node-1")
        run("role", "add", "ann", "--prefix", "ann:", "--allow", "read,write,delete", KVORUM_USERS_FILE=users)
        run("user", "add", "ann", "--role", "ann", given="correct horse battery", KVORUM_USERS_FILE=users)
        self.tls = Tls(ca=certs / "ca.crt")
        self.cluster = Cluster(
            folder,
            nodes=1,
            tls_ca=certs / "ca.crt",
            tls_cert=certs / "node-1.crt",
            tls_key=certs / "node-1.key",
            auth="required",
            users_file=users,
        )


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    """A node that knows its users."""
    guarded = Guarded(tmp_path_factory.mktemp("guarded"))
    with guarded.cluster:
        yield guarded


def test_a_token_opens_what_is_its_users(guarded: Guarded, connect: Connect) -> None:
    token = run("token", "issue", "ann", KVORUM_JWT_SECRET=SECRET)
    address = guarded.cluster.address(1)
    for shown in (token, lambda: token):
        client = connect(address, token=shown, tls=guarded.tls)
        client.put("ann:1", "v")
        assert client.get("ann:1") == b"v"
        with pytest.raises(InvalidRequest) as refused:
            client.get("bob:1")
        assert (refused.value.code, refused.value.executed) == ("NOPERM", "no")
    for wrong in (None, token[:-2]):
        with pytest.raises(InvalidRequest) as refused:
            connect(address, token=wrong, tls=guarded.tls).get("ann:1")
        assert refused.value.code == "NOAUTH"


def test_a_watch_has_the_permissions_of_its_token(guarded: Guarded, connect: Connect) -> None:
    token = run("token", "issue", "ann", KVORUM_JWT_SECRET=SECRET)
    client = connect(guarded.cluster.address(1), token=token, tls=guarded.tls, timeout=10)
    assert next(client.watch("ann:1")).cursor
    with pytest.raises(InvalidRequest, match="NOPERM"):
        client.watch("bob:1")


def test_a_node_whose_certificate_is_not_trusted_is_sent_nothing(
    guarded: Guarded, connect: Connect, tmp_path: Path
) -> None:
    run("cert", "init", "--dir", tmp_path)
    for tls in (Tls(ca=tmp_path / "ca.crt"), None):
        client = connect(guarded.cluster.address(1), token="secret", tls=tls, timeout=0.5)
        with pytest.raises(Unavailable) as refused:
            client.get("ann:1")
        assert refused.value.code == "UNREACHABLE"


@pytest.mark.parametrize("value", [None, True, 1.5, "käse", [1, {"a": None}], {"nested": {"list": []}}])
def test_kvstoreclient_keeps_any_json(guarded: Guarded, value: Any) -> None:
    with KVStoreClient("ann", guarded.cluster.address(1), secret=SECRET, tls=guarded.tls) as store:
        assert store.get("ann:json", default="none") == "none"
        store.set("ann:json", value)
        assert store.get("ann:json", default="none") == value
        assert store.delete("ann:json")
        assert not store.delete("ann:json")


def test_kvstoreclient_takes_its_secret_from_the_environment(
    guarded: Guarded, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KVORUM_JWT_SECRET", SECRET)
    with KVStoreClient("ann", guarded.cluster.address(1), tls=guarded.tls) as store:
        store.set("ann:here", 1)
        with pytest.raises(InvalidRequest, match="no JSON"):
            store.set("ann:here", float("nan"))
        assert store.get("ann:here") == 1
    monkeypatch.delenv("KVORUM_JWT_SECRET")
    with KVStoreClient("ann", guarded.cluster.address(1), tls=guarded.tls) as stranger:
        with pytest.raises(InvalidRequest) as refused:
            stranger.get("ann:here")
        assert refused.value.code == "NOAUTH"


def test_kvstoreclient_shares_keys_and_tokens_with_the_json_port(cluster: Cluster) -> None:
    def say(**request: Any) -> Any:
        document = {"token": signed_token("ann", SECRET, "kvorum"), "key": "shared", **request}
        with socket.create_connection(("127.0.0.1", cluster.json_port(1)), timeout=5) as connection:
            connection.sendall(json.dumps(document).encode())
            return json.loads(connection.recv(4096))

    with KVStoreClient("ann", cluster.address(2), secret=SECRET) as store:
        store.set("shared", {"a": [1, "käse"]})
        assert say(action="get") == {"success": True, "value": {"a": [1, "käse"]}}
        assert say(action="set", value=[None]) == {"success": True}
        assert store.get("shared") == [None]


def test_values_that_are_no_json_are_texts(cluster: Cluster) -> None:
    with Client(cluster.address(1)) as client, KVStoreClient("ann", cluster.address(1)) as store:
        client.put("plain", "good day")
        assert store.get("plain") == "good day"
