"""Python's blocking client: threads, forks, arguments and its HTTP."""

import contextlib
import json
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import synod
from harness import PATIENCE, ROOT, Link, in_background, run, wait_for
from scripted import done, refusal, response, scripted
from synod import _http, _settings, _threads

ENTRY = json.dumps({"key": "k", "value": "v", "version": 1, "revision": 1}).encode()
CHUNKED = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"


@pytest.fixture
def client(cluster):
    with synod.Client(cluster.urls(), secret="") as client:
        yield client


def test_forked_child_leaves_the_parents_lock(cluster):
    program = """if True:
        import os, sys, synod
        client = synod.Client()
        with client.lock("fork", ttl=60) as lock:
            if os.fork():
                assert os.wait()[1] == 0
                assert client.lock_holder("fork").token == lock.token
            else:
                assert not lock.held
    """
    run(sys.executable, "-Bc", program, SYNOD_URLS=cluster.urls(), PYTHONPATH=str(ROOT / "clients/python/src"))


def test_release_after_close(client, cluster):
    lock = client.lock("closed", ttl=600)
    client.close()
    lock.release()
    assert cluster.read("lock/closed") == {}


def test_close_ends_a_lock_wait(client, cluster):
    client.put("lock/taken", "")
    with ThreadPoolExecutor() as threads:
        waiter = threads.submit(client.lock, "taken", ttl=600, wait=PATIENCE)
        wait_for("it waits", lambda: cluster.read("lock-queue/taken"))
        client.close()
        assert waiter.exception().code == "closed"
    wait_for("it has left", lambda: not cluster.read("lock-queue/taken"))


def test_waiters_have_left_after_close(client, cluster, monkeypatch):
    def wait():
        with pytest.raises(synod.NotDoneError, match="closed"):
            client.lock("exit", ttl=600)

    for module in ("_client", "_lock"):
        monkeypatch.setattr(f"synod.{module}.CLEANUP_SECONDS_MAX", PATIENCE, raising=False)
    cluster.write({"op": "put", "key": "lock/exit", "value": ""})
    for _ in range(40):
        in_background(wait)
    wait_for("all wait", lambda: len(cluster.read("lock-queue/exit/")) == 40)
    client.close()
    assert not cluster.read("lock-queue/exit/")


def test_lost_lock(client):
    with client.lock("locked") as lock:
        lock.release()
    with pytest.raises(KeyError), client.lock("locked"):
        client.delete("lock/locked")
        raise KeyError
    with client.lock("locked", strict=False):
        client.delete("lock/locked")


def test_lost_lock_without_renewals():
    lease, held = response({"id": "lock/k/1"}), response({"held": True, "token": 1})
    with scripted(lease, held, None) as (url, _), synod.Client(url) as client:
        lock = client.lock("k", ttl=1)
        assert lock.wait_lost(PATIENCE)
        with pytest.raises(synod.LockLostError):
            lock.release()


def test_block_of_a_lease_reports_an_unnoticed_loss(client):
    with client.lease(60):
        pass
    with client.lease(1) as lease:
        lease.release()

    with (
        scripted(response({"id": "1"}), None) as (url, _),
        synod.Client(url) as silent,
        pytest.raises(synod.LeaseLostError),
        silent.lease(0.5),
    ):
        time.sleep(0.5)
    with scripted(response({"id": "1"}), None) as (url, _), synod.Client(url) as silent, silent.lease(0.5) as lease:
        assert lease.wait_lost(PATIENCE)


def test_lock_wait_ends_in_an_outage():
    with (
        scripted(response({"id": "lock/k/1"}), None) as (url, _),
        synod.Client(url, timeout=55, attempt_timeout=0.5) as client,
    ):
        began = time.monotonic()
        with pytest.raises(synod.UnavailableError):
            client.lock("k", ttl=30, wait=0.1)
        assert time.monotonic() - began < 25


def test_dead_connections_cost_one_retry(cluster, monkeypatch):
    monkeypatch.setattr("synod._pool.UNCHECKED_SECONDS", PATIENCE)
    retries = []
    with Link(cluster) as link, synod.Client(link.urls, attempt_timeout=10, on_retry=retries.append) as client:
        with ThreadPoolExecutor(8) as threads:
            wait_for("several connections", lambda: list(threads.map(client.incr, "abcdefgh")) and link.accepted[3:])
        link.cut()
        link.is_cut = False
        assert client.get("none") is None
    assert len(retries) == 1


@pytest.mark.parametrize("calls_max", [1, 64])
def test_write_inside_on_retry(calls_max: int) -> None:
    def on_retry(_: synod.SynodError) -> None:
        versions.append(client.put("log", "x" * 300_000))

    versions = []
    with (
        scripted(*[refusal(503, "no_leader")] * 2, done()) as (url, _),
        synod.Client(url, on_retry=on_retry, calls_max=calls_max, turn_timeout=5) as client,
    ):
        versions.append(client.put("k", "x" * 300_000))
    assert versions == [1, 1]


def test_closed_idle_connection_is_no_attempt(cluster, monkeypatch):
    monkeypatch.setattr("synod._pool.UNCHECKED_SECONDS", 0)
    with Link(cluster) as link, synod.Client(link.urls) as client:
        client.put("idle", "")
        link.cut()
        wait_for("the connection is closed", lambda: not link.open_connections())
        link.is_cut = False
        with pytest.raises(synod.NotDoneError):
            client.put("k" * 2000, "")


def test_old_ticket_is_dropped(monkeypatch):
    monkeypatch.setattr("synod._transport.TICKET_SECONDS_MAX", 0)
    with scripted(done("A")) as (url, seen), synod.Client(url) as client:
        assert [client.put("k", ""), client.put("k", "")] == [1, 1]
    assert (seen[1].path, seen[1].ticket) == ("/v1/txn", None)


def test_follow_yields_revisions_that_arrive_together(monkeypatch):
    monkeypatch.setattr("synod._watch.LAG_MAX", PATIENCE)
    events = b"".join(b'event: change\ndata: {"revision":%d}\n\n' % number for number in range(3))
    with scripted(b"HTTP/1.0 200 OK\r\n\r\n" + events) as (url, _), synod.Client(url) as client:
        copies = client.follow("")
        assert [next(copies).revision for _ in range(3)] == [0, 1, 2]


def test_wrong_arguments(client):
    for cause, call in [
        ("SSLContext", lambda: synod.Client("https://127.0.0.1", tls=False)),
        ("calls_max", lambda: synod.Client(calls_max=0)),
        ("positive", lambda: synod.Client(turn_timeout=0)),
        ("not a URL", lambda: synod.Client("http://127.0.0.1/a b")),
        ("limit", lambda: next(client.list(limit=0))),
        ("at is", lambda: client.get("k", at="1&raw")),
        ("TTL", lambda: client.expire("k", 0)),
        ("wait", lambda: client.lock("k", wait=float("nan"))),
        ("str or bytes", lambda: client.delete_prefix(None)),
    ]:
        with pytest.raises((TypeError, ValueError), match=cause):
            call()


def test_harmless_mistakes_get_a_warning(client, cluster):
    async def log(_):
        pass

    revision = client.put("warned", "")
    for cause, call in [
        ("on_retry", lambda: synod.Client(cluster.urls(), on_retry=log).get("warned")),
        ("SSLContext", lambda: synod.Client(cluster.urls(), tls=True).get("warned")),
        ("True or False", lambda: next(client.watch("", prefix="warn", after=revision - 1))),
    ]:
        with pytest.warns(UserWarning, match=cause) as warnings:
            assert call().revision == revision
        assert len([it for it in warnings if it.category is UserWarning]) == 1


def test_loose_arguments_of_released_programs(cluster, monkeypatch):
    class Seconds(float):
        def __gt__(self, other):  # as in NumPy, the result is no bool
            return int(float(self) > other)

    with synod.Client(cluster.urls() + "#first", tls=False, on_retry=False) as client:
        revision = client.put("loose", "")
        for key, prefix in [("loose", ""), ("loo", "loo"), ("loo", "yes")]:
            assert next(client.watch(key, prefix=prefix, after=revision - 1)).revision == revision
        client.lock("loose", wait=Seconds(PATIENCE)).release()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    monkeypatch.setattr("ssl.SSLContext", type("Patched", (ssl.SSLContext,), {}))
    synod.Client("https://127.0.0.1", tls=context)


@pytest.fixture
def dead_first_address(monkeypatch):
    connect = socket.create_connection
    monkeypatch.setattr("socket.create_connection", lambda address, timeout: time.sleep(timeout) or connect(address))


def test_slow_connection_leaves_the_node_its_time(cluster, dead_first_address):
    with synod.Client(cluster.urls(), attempt_timeout=0.2) as client:
        assert client.incr("slow") == 1


def test_nothing_is_sent_after_the_timeout(dead_first_address):
    with scripted(done()) as (url, seen), synod.Client(url, timeout=0.1) as client:
        with pytest.raises(synod.UnavailableError):
            client.put("k", "")
        assert not seen


def test_connection_made_too_late_is_closed(dead_first_address):
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        with synod.Client(url, timeout=0.1) as client:
            with pytest.raises(synod.UnavailableError):
                client.put("k", "")
            with server.accept()[0] as accepted:
                accepted.settimeout(10)
                assert accepted.recv(1) == b""


def test_responses_of_proxies(monkeypatch):
    connect, connections = socket.create_connection, []
    monkeypatch.setattr("socket.create_connection", lambda *it: connections.append(it) or connect(*it))
    last = done().replace(b"\r\n", b"\r\nConnection: TE, Close\r\n", 1)
    with (
        scripted(b"HTTP/1.1 100 Continue\r\n\r\n" + last) as (url, _),
        synod.Client(url, attempt_timeout=10) as client,
    ):
        assert [client.put("k", ""), client.put("k", "")] == [1, 1]
    # The thread of an earlier test may still be trying to revoke its lease.
    assert sum(url == "http://{}:{}".format(*address) for address, _ in connections) == 2


def test_malformed_responses_are_retried():
    malformed = [
        b"-ERR unknown command\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"x" * 70_000,
        b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        b"HTTP/1.0 200 OK\r\nContent-Length: 999\r\n\r\n" + ENTRY,
        CHUNKED + b"-5\r\n",
    ]
    retries = []
    with (
        scripted(*malformed, b"HTTP/1.0 200 OK\r\n\r\n" + ENTRY) as (url, _),
        synod.Client([url] * 6, on_retry=retries.append) as client,
    ):
        assert client.get("k").value == "v"
    assert [error.code for error in retries] == ["network"] * len(malformed)


def test_chunks_may_pause_at_any_byte():
    with socket.create_server(("127.0.0.1", 0)) as server:
        node = _settings.Node(f"http://127.0.0.1:{server.getsockname()[1]}")
        connection = _http.Connection(node, None, PATIENCE, time.monotonic() + PATIENCE)
        connection.buffer += CHUNKED
        reusable, parts = [], []
        chunks = _http.Response(connection, 0, lambda _, is_reusable: reusable.append(is_reusable))
        for byte in b"2;x=y\r\n\r\n\r\nA\r\n0123456789\r\n0\r\nAge: 1\r\n\r\n":
            connection.buffer.append(byte)
            with contextlib.suppress(TimeoutError):
                parts.append(_threads.run(chunks.read(0)))
        chunks.close()
        connection.close()
    assert (b"".join(parts), parts.index(b""), reusable) == (b"\r\n0123456789", 12, [True])
