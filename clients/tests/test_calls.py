"""What each call of each library returns, also for bad input, and with TLS and users."""

import shutil
import signal
import socket
import ssl
import time
import types

import pytest
from harness import BUILT, Cluster, Driver, Link, build, failure, hexed, own_host, run, unhexed, wait_for
from scripted import done, scripted


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("secure"), size=1) as cluster:
        cluster.secure()
        run(BUILT / "synod", "certs", "init", "other", "--nodes", cluster.members, cwd=cluster.directory)
        cluster.start(0)
        yield cluster


def test_keys(start, key):
    call = start()
    assert call("get", key) is None
    version = call("put", key, "blue", 60_000)
    assert call("get", key) == [hexed("blue"), version, True]
    assert call("cas", key, "red", 0) is None
    assert call("cas", key, "red", version + 1) is None
    newer = call("cas", key, "", version)
    assert call("get", key) == ["", newer, False]
    assert [call("delete", key), call("delete", key)] == [True, False]
    assert [call("incr", key, "", 5), call("incr", key, "", -7)] == [5, -2]


def test_ttls(start, key):
    call = start()
    assert [call("expire", key, "", 60_000), call("persist", key)] == [False, False]
    version = call("cas_ttl", key, "blue", 60_000)
    assert call("get", key) == [hexed("blue"), version, True]
    assert call("cas_ttl", key, "red", 60_000) is None
    assert [call("persist", key), call("get", key)[2]] == [True, False]
    assert [call("expire", key, "", 60_000), call("get", key)[2]] == [True, True]


def test_compare_and_set_with_a_lease(start, key):
    call = start()
    call("lease", key, "", 60_000)
    assert call("cas_lease", key, "here") == call("get", key)[1]
    call("release")
    assert call("cas_lease", key, "here") == failure("not_done", "no_lease")


def test_reads_at_a_revision(start, key):
    call = start()
    old = call("put", key, "old")
    call("put", key, "new")
    call("put", key + "/later", "")
    assert call("get_at", key, "", old)[:2] == [hexed("old"), old]
    assert call("get_at", key + "/later", "", old) is None
    assert call("list_at", key, "", old) == [hexed(key)]
    assert [call("count_keys", key, "", old), call("count_keys", key)] == [1, 2]


def test_prefix_of_several_pages(start, cluster, key):
    keys = [f"{key}/{number:04}" for number in range(1020)]
    cluster.write(*({"op": "put", "key": name, "value": ""} for name in [key, *keys]))
    call = start()
    for limit in (2, 1001):
        assert call("list_limit", key + "/", "", limit) == [hexed(name) for name in keys[:limit]]
    call("put", key.encode() + b"/\xff", "")
    assert call("count_keys", key + "/") == 1021
    assert call("delete_prefix", "") == failure("not_done", "bad_request")
    assert [call("delete_prefix", key + "/"), call("delete_prefix", key + "/")] == [1021, 0]
    assert cluster.read(key) == {key: ""}


def test_any_bytes_are_keys_and_values(start, key):
    call = start()
    names = [
        b"/../a",
        b"/.",
        b"//",
        b"?a=b&c#d",
        b" +%41",
        "é\U0001f480\u2028".encode(),
        b"\r\ndata: x",
        b"\xff\0\xc3\xa9",
    ]
    pairs = {key.encode() + name: name * 2 for name in names}
    for name, value in pairs.items():
        version = call("put", name, value)
        assert call("get", name) == [hexed(value), version, False]
    assert call("list", key, "none") == sorted(map(hexed, pairs))
    assert call("follow", key)[1] == {hexed(name): hexed(value) for name, value in pairs.items()}


def test_a_large_value_crosses_a_watch(start, key):
    call, value = start(), "é" * 700_000
    version = call("put", key, value)
    assert call("get", key)[0] == hexed(value)
    assert call("watch", key, "", version - 1) == [version, {hexed(key): hexed(value)}]


def test_refusals_are_not_done_and_the_next_call_works(start, key):
    call = start()
    call("put", key, "text")
    assert call("incr", key, "", 1) == failure("not_done", "not_a_number")
    assert call("get", "") == failure("not_done", "bad_request")
    assert call("put", "k" * 2000, "")["error"] == "not_done"
    assert call("lock", key, "", 1000) == failure("not_done", "bad_request")
    assert call("watch", key, "", 1 << 40) == failure("compacted", "compacted")
    assert call("get", key)[0] == hexed("text")


def test_transactions(start, key):
    call = start()
    version = call("put", key, "text")
    assert call("txn", key, "other", version) == [False, [False, "", 0, False]]
    answers = [[True, "", 2, False], [True, hexed("text"), 0, False], [False, "", 0, False]]
    assert call("txn", key, "text", version) == [True, *answers]
    assert call("txn", key, "text", version) == [False, [True, hexed("2"), 0, False]]


def test_the_pages_of_a_list_show_one_revision(start, cluster, key):
    keys = [f"{key}/{number:04} +&" for number in range(2100)]
    for first in range(0, len(keys), 700):
        cluster.write(*({"op": "put", "key": name, "value": ""} for name in keys[first : first + 700]))
    call = start()  # it deletes the last key after the first page
    assert call("list", key, keys[-1]) == [hexed(name) for name in keys]
    assert call("get", keys[-1]) is None


def test_list_of_names(start, cluster, key):
    keys = [f"{key}/{number:05}" for number in range(11_100)]
    for first in range(0, len(keys), 1000):
        cluster.write(*({"op": "put", "key": name, "value": "x"} for name in keys[first : first + 1000]))
    assert start()("list_names", key + "/") == [[hexed(name), ""] for name in keys]


def test_a_watch_of_one_key_and_its_end(start, cluster, key):
    call = start()
    version = call("put", key, "")
    cluster.write({"op": "put", "key": key + "/other", "value": ""})
    call("delete", key)
    assert unhexed(call("watch", key, "", version - 1)[1]) == {key: ""}
    assert unhexed(call.receive()[1]) == {key: None}
    began = time.monotonic()
    assert start()("cancel_watch", key, "", 300) is True
    assert time.monotonic() - began < 10, "it does not wait for the next event"


def test_follow_yields_each_revision_to_a_fast_consumer(start, cluster, key):
    call = start()
    assert call("follow", key)[1] == {}
    for _ in range(20):
        assert cluster.write({"op": "incr", "key": key}) == call.receive()[0]


def test_follow_skips_for_a_slow_consumer(start, cluster, key):
    call = start()
    assert call("slow_follow", key, "", 200)[1] == {}
    call.process.send_signal(signal.SIGSTOP)
    last = [cluster.write({"op": "put", "key": f"{key}/{number}", "value": ""}) for number in range(30)][-1]
    call.process.send_signal(signal.SIGCONT)
    copies = [call.receive()]
    while copies[-1][0] < last:
        copies.append(call.receive())
    assert len(copies) < 10 and len(copies[-1][1]) == 30


def test_bursts_share_one_connection(start, cluster, key):
    with Link(cluster) as link:
        call = start(link.urls)
        assert [call("burst", key, "", 200) for _ in range(3)] == [200] * 3
        assert cluster.read(key) == {key: "600"}
        assert len(link.accepted) == 1


def test_a_lease_outlives_its_ttl_until_it_is_released(start, key):
    call = start()
    call("lease", key, "", 3000)
    call("attach", key, "here")
    assert call("hold", "", "", 3500) is True
    assert call("get", key)[0] == hexed("here")
    assert call("release") is False
    assert call("get", key) is None
    assert call("attach", key, "here") == failure("not_done", "no_lease")


def test_locks(start, cluster, key):
    first, second = start(), start()
    token = first("try_lock", key, "first", 5000)
    assert cluster.read(f"lock/{key}")[f"lock/{key}"].startswith("first,")
    assert second("try_lock", key, "", 5000) is None
    assert second("cancel_lock", key, "", 500) is True
    assert cluster.read(f"lock-queue/{key}") == {}
    assert first("fenced", key) is True

    second.send("lock", key, "", 5000)
    cluster.write({"op": "delete", "key": f"lock/{key}"})
    assert second.receive() > token
    assert first("hold", "", "", 50_000) is False
    assert first("fenced", key) is False
    first("release")
    assert second("fenced", key) is True
    second("release")
    assert cluster.read(f"lock/{key}") == {}


def test_lock_with_several_holders(start, cluster, key):
    first, second, third = start(), start(), start()
    seats = [first("seat", key, "2", 3000), second("try_seat", key, "2", 3000)]
    assert [seat for _, seat in seats] == [1, 2] and seats[0][0] < seats[1][0]
    assert third("try_seat", key, "2", 3000) is None

    # A seat that outlives its first TTL must still keep out a plain holder.
    assert first("hold", "", "", 4000) is True
    assert third("try_lock", key, "", 3000) is None
    assert [first("fenced", key), second("fenced", key)] == [True, True]

    third.send("seat", key, "2", 3000)
    cluster.write({"op": "delete", "key": f"lock/{key},seat=2"})
    assert third.receive()[1] == 2
    assert [second("hold", "", "", 50_000), second("fenced", key), first("hold", "", "", 1)] == [False, False, True]

    for call in (first, second, third):
        call("release")
    assert first("try_lock", key, "", 3000) > 0


def test_breaking_the_whole_lock_fences_its_seats(start, cluster, key):
    holder = start()
    holder("seat", key, "2", 60_000)
    assert holder("fenced", key) is True
    cluster.write({"op": "delete", "key": f"lock/{key}"})
    assert holder("fenced", key) is False


def test_lock_holder(start, cluster, key):
    call = start()
    assert call("holder", key) is None
    token = call("lock", key, "db1,id=7", 60_000)
    assert call("holder", key) == ["db1,id=7", token]
    token = cluster.write({"op": "put", "key": f"lock/{key}-plain", "value": "someone"})
    assert call("holder", key + "-plain") == ["someone", token]


def test_lost_lock_fails_its_block(start, cluster, key):
    call = start()
    assert call("locked", key, "none", 60_000) is True
    assert call("holder", key) is None
    assert call("locked", key, f"lock/{key}", 60_000) == failure("lock_lost", "lock_lost")
    assert cluster.request(0, f"/v1/leases?prefix=lock/{key}")["leases"] == []


def test_outcomes_without_an_answer(start, cluster, key):
    with socket.socket() as closed, Link(cluster) as link:
        closed.bind((cluster.host, 0))
        call = start(f"http://{cluster.host}:{closed.getsockname()[1]}", timeout_ms=500)
        assert call("incr", key, "", 1)["error"] == "unavailable"
        assert call("try_lock", key, "", 5000)["error"] == "unavailable"
        link.cuts_after_loss, link.replies_to_lose = True, 1
        call = start(link.urls, timeout_ms=1000)
        assert call("incr", key, "", 1)["error"] == "unknown"
        assert call("get", key)["error"] == "unavailable"


def test_a_proxys_own_error_puts_no_write_in_doubt(start, cluster, key):
    with scripted(upgrade=b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n") as (url, _):
        assert start(url, timeout_ms=500)("incr", key, "", 1) == failure("unavailable", "http")
        assert start(f"{url}, {cluster.urls()}/")("incr", key, "", 1) == 1


def test_tls_and_users(start, secure, key):
    url, folder = secure.urls(scheme="https"), secure.directory
    ca, admin = folder / "certs/user-admin/ca.crt", folder / "certs/user-admin"
    call = start(url, SYNOD_TLS_CA=ca, SYNOD_TLS_CERT=admin / "tls.crt", SYNOD_TLS_KEY=admin / "tls.key")
    wait_for("the node serves", lambda: call("incr", key, "", 0) == 0)

    call = start(url, SYNOD_TLS_CA=ca, SYNOD_SECRET_FILE=folder / "secret")
    assert call("incr", f"shop/{key}", "", 1) == 1
    assert call("incr", key, "", 1) == failure("not_done", "forbidden")
    assert call("follow", key) == failure("not_done", "forbidden")
    assert call("lock", key, "", 5000) == failure("not_done", "forbidden")
    assert call("lock", f"shop/{key}", "", 5000) > 0
    assert call("cancel_watch", f"shop/{key}", "", 300) is True

    secret = (folder / "secret").read_text().strip()
    assert start(url, SSL_CERT_FILE=ca, NODE_EXTRA_CA_CERTS=ca, SYNOD_SECRET=secret)("get", "shop/none") is None
    assert start(url, SYNOD_TLS_CA=ca, SYNOD_SECRET="wrong")("get", key) == failure("not_done", "unauthorized")
    assert start(url, SYNOD_TLS_CA=folder / "other/user-admin/ca.crt")("follow", key) == failure("not_done", "tls")


def test_endpoints_with_tls(start, secure, tmp_path):
    files = {"SYNOD_TLS_CA": secure.directory / "certs/user-admin/ca.crt"}
    files["SYNOD_SECRET_FILE"] = secure.directory / "secret"
    # The node's certificate does not list this host.
    unlisted = types.SimpleNamespace(host=secure.host, api=secure.peer)
    with Link(unlisted, host=own_host()) as link:
        endpoints = {"SYNOD_URLS": "", "SYNOD_ENDPOINTS": link.urls.removeprefix("http://")}
        assert start(**endpoints, **files)("get", "shop/none") is None
        assert start(link.urls.replace("http:", "https:"), **files)("get", "shop/none") == failure("not_done", "tls")

        files["SYNOD_TLS_CA"] = secure.directory / "other/user-admin/ca.crt"
        assert start(**endpoints, **files)("get", "shop/none") == failure("not_done", "tls")


def test_certificate_of_a_user_is_no_endpoint(start, secure):
    admin = secure.directory / "certs/user-admin"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(admin / "tls.crt", admin / "tls.key")
    with scripted(done(), tls=context) as (url, seen):
        call = start(SYNOD_URLS="", SYNOD_ENDPOINTS=url.removeprefix("http://"), SYNOD_TLS_CA=admin / "ca.crt")
        assert (call("get", "k"), seen.upgrades) == (failure("not_done", "tls"), [])


def test_node_of_another_cluster_name_is_no_endpoint(start, secure, tmp_path):
    run(BUILT / "synod", "certs", "init", tmp_path, "--nodes", secure.members, "--cluster-name", "staging")
    own = secure.directory / "certs/user-admin"
    (tmp_path / "both.crt").write_text((own / "ca.crt").read_text() + (tmp_path / "node-1/ca.crt").read_text())
    files = {"SYNOD_TLS_CA": tmp_path / "both.crt", "SYNOD_TLS_CERT": own / "tls.crt", "SYNOD_TLS_KEY": own / "tls.key"}
    assert start(SYNOD_URLS="", SYNOD_ENDPOINTS=secure.endpoints, **files)("get", "shop/none") is None

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "node-1/tls.crt", tmp_path / "node-1/tls.key")
    with scripted(done(), tls=context) as (url, seen):
        call = start(SYNOD_URLS="", SYNOD_ENDPOINTS=url.removeprefix("http://"), **files)
        assert (call("get", "k"), seen.upgrades) == (failure("not_done", "tls"), [])


def test_secret_file_with_a_byte_order_mark(start, secure, tmp_path):
    (tmp_path / "secret").write_bytes(b"\xef\xbb\xbf" + (secure.directory / "secret").read_bytes().strip() + b"\r\n")
    files = {"SYNOD_TLS_CA": secure.directory / "certs/user-admin/ca.crt", "SYNOD_SECRET_FILE": tmp_path / "secret"}
    assert start(secure.urls(scheme="https"), **files)("get", "shop/none") is None


def test_changed_credentials_are_read_again(start, secure, tmp_path):
    url = secure.urls(scheme="https")
    shutil.copytree(secure.directory / "other/user-admin", tmp_path, dirs_exist_ok=True)
    ca = tmp_path / "ca.crt"
    call = start(url, SYNOD_TLS_CA=ca, SYNOD_TLS_CERT=tmp_path / "tls.crt", SYNOD_TLS_KEY=tmp_path / "tls.key")
    assert call("get", "none") == failure("not_done", "tls")
    ca.unlink()
    assert call("get", "none") == failure("not_done", "tls")
    shutil.copytree(secure.directory / "certs/user-admin", tmp_path, dirs_exist_ok=True)
    assert call("get", "none") is None

    (tmp_path / "secret").write_text("old")
    call = start(url, SYNOD_TLS_CA=ca, SYNOD_SECRET_FILE=tmp_path / "secret")
    assert call("get", "shop/none") == failure("not_done", "unauthorized")
    shutil.copy(secure.directory / "secret", tmp_path)
    assert call("get", "shop/none") is None


def test_bad_settings_name_their_cause(start, cluster, secure, tmp_path):
    for cause, urls, options in [
        ("is not a URL", cluster.urls().removeprefix("http://"), {}),
        ("unencrypted", cluster.urls(), {"SYNOD_SECRET": "secret"}),
        ("at most 55", cluster.urls(), {"timeout_ms": 60_000}),
        ("SYNOD_TLS_CA", secure.urls(scheme="https"), {"SYNOD_TLS_CA": tmp_path / "none"}),
    ]:
        reply = start(urls, **options).receive()
        assert reply["error"] == "exited" and cause in reply["code"]


def test_a_forked_python_process_has_its_own_connections(cluster, tmp_path):
    with Driver(build("python", tmp_path), cluster.urls()) as call:
        assert call("get", "parent") is None
        assert call("fork", "parent", "child", 50) is True
