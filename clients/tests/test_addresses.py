"""Where a library finds its nodes, and what it says at a node that it cannot use."""

import socket
from collections.abc import Callable

import pytest
from harness import Cluster, Driver, failure, hexed
from scripted import http_refusal, scripted

Start = Callable[..., Driver]

# What a node of 0.14.0 answers on its API port, and on its main port.
TEXT = b"this is the binary port of synod node 1; its HTTP API is at 127.0.0.1:7501\n"
OLD_PORTS = {
    "api": http_refusal(404, "no_route"),
    "main": b"HTTP/1.1 400 Bad Request\r\nContent-Length: %d\r\n\r\n%s" % (len(TEXT), TEXT),
}


def test_endpoints_are_enough(start: Start, cluster: Cluster, key: str) -> None:
    call = start(SYNOD_URLS="", SYNOD_ENDPOINTS=cluster.endpoints)
    version = call("put", key, "blue")
    assert call("lock", key, "", 5000) > version
    assert call("watch", key, "", version - 1) == [version, {hexed(key): hexed("blue")}]


def test_urls_win_over_endpoints(start: Start, key: str) -> None:
    with scripted() as (url, seen):
        assert start(SYNOD_ENDPOINTS=url.removeprefix("http://"))("get", key) is None
    assert not seen.upgrades


def test_malformed_endpoints_name_their_variable(start: Start, cluster: Cluster) -> None:
    for endpoints in (cluster.urls(), cluster.host):
        reply = start(SYNOD_URLS="", SYNOD_ENDPOINTS=endpoints).receive()
        assert reply["error"] == "exited" and "SYNOD_ENDPOINTS" in reply["code"]


@pytest.mark.parametrize("port", OLD_PORTS)
def test_old_node_is_named(start: Start, port: str) -> None:
    with scripted(upgrade=OLD_PORTS[port]) as (url, _):
        call = start(url)
        assert [call(op, "k", "", 5000) for op in ("put", "lock", "follow")] == [failure("not_done", "old_node")] * 3
        assert "upgrade the nodes first" in call("why", "k")


def test_old_node_beside_a_new_one_stops_nothing(start: Start, cluster: Cluster, key: str) -> None:
    with scripted(upgrade=OLD_PORTS["api"]) as (url, _), socket.socket() as closed:
        closed.bind((cluster.host, 0))
        urls = f"{url},http://{cluster.host}:{closed.getsockname()[1]},{cluster.urls()}"
        assert start(urls)("incr", key, "", 1) == 1
