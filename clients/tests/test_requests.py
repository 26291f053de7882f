"""What each client sends, above all its tickets, and what it makes of rare responses."""

import os
import time
from collections.abc import Callable

import pytest
from harness import Driver, Link, failure, in_background, wait_for
from scripted import LOST, done, refusal, response, scripted

BAD_REQUEST = refusal(400, "bad_request")


def test_each_ticket_is_used_once(start):
    with scripted(done("A"), done("B"), refusal(403, "forbidden"), done()) as (url, seen):
        call = start(url)
        assert [call("put", "k") for _ in range(4)] == [1, 1, failure("not_done", "forbidden"), 1]
    assert [it.ticket for it in seen] == [None, "A", "B", None]
    assert len({it.key for it in seen}) == 4
    assert int(seen[1].path.removeprefix("/v1/txn?valid_ms=")) >= 20_990


def test_refused_ticket_falls_back_to_the_key(start):
    with scripted(done("A"), BAD_REQUEST, done()) as (url, seen):
        call = start(url)
        assert [call("put", "k"), call("put", "k")] == [1, 1]
    assert seen[2] == seen[1]._replace(path="/v1/txn", ticket=None)


def test_write_in_doubt_keeps_its_ticket(start):
    with scripted(done("A"), LOST, BAD_REQUEST, done()) as (url, seen):
        call = start(url)
        assert [call("put", "k"), call("put", "k")] == [1, 1]
    assert seen[1].ticket == "A" and seen[1:] == [seen[1]] * 3


def test_busy_write_fetches_a_ticket(start):
    with scripted(refusal(503, "busy"), done("A"), done()) as (url, seen):
        assert start(url)("put", "k") == 1
    assert [(it.ticket, it.body) for it in seen[1:]] == [(None, {}), ("A", seen[0].body)]
    assert seen[1].key


def test_write_with_a_ticket_runs_once(start, cluster, key):
    with Link(cluster) as link:
        call = start(link.urls)
        for count in range(1, 4):
            link.replies_to_lose = 2
            assert call("incr", key, "", 1) == count


def test_last_timeout_does_not_hide_the_cause(start):
    with scripted(refusal(503, "busy"), None) as (url, _):
        assert start(url, timeout_ms=1000)("put", "k")["code"] == "busy"


def test_secret_in_a_pipe_is_read_once(command, tmp_path):
    pipe = tmp_path / "secret"
    os.mkfifo(pipe)
    in_background(pipe.write_text, "secret")
    with scripted(LOST, done(), host="127.0.0.1") as (url, _), Driver(command, url, SYNOD_SECRET_FILE=pipe) as call:
        assert call("put", "k") == 1


def test_empty_secret_file_is_refused(start, tmp_path):
    file = tmp_path / "shop.secret"
    for content in ["", "\ufeff \r\n"]:
        file.write_text(content, "utf-8")
        with scripted(done(), host="127.0.0.1") as (url, _):
            reply = start(url, SYNOD_SECRET_FILE=file)("put", "k")
            assert f"SYNOD_SECRET_FILE={file} is empty" in str(reply)
            assert start(url, SYNOD_SECRET_FILE=file, SYNOD_SECRET="secret")("put", "k") == 1


def test_empty_tls_file_is_refused(start, tmp_path):
    file = tmp_path / "empty.pem"
    file.touch()
    for variable in ["SYNOD_TLS_CA", "SYNOD_TLS_CERT"]:
        with scripted() as (url, _):
            call = start(url.replace("http:", "https:"), timeout_ms=1000, **{variable: file})
            assert variable.removeprefix("SYNOD_TLS") in str(call("put", "k"))


def test_try_lock_keeps_no_place(start):
    with scripted(response({"id": "lock/k/1"}, 201), response({"held": False}), done()) as (url, seen):
        assert start(url)("try_lock", "k", "", 60_000) is None
    assert seen[1].body["keep_place"] is False


def test_prefix_is_deleted_in_one_request(start):
    with scripted(response({"count": 5000, "revision": 1})) as (url, seen):
        assert start(url)("delete_prefix", "k") == 5000
    assert len(seen) == 1


@pytest.mark.parametrize(("status", "code"), [(400, "bad_request"), (501, "not_supported")])
def test_prefix_that_version_8_has_partly_deleted_is_unknown(start, status, code):
    page = response({"entries": [{"key": "k1", "version": 1}], "next": "k2", "revision": 1})
    with scripted(refusal(status, code), page, done(), refusal(403, "forbidden")) as (url, _):
        assert start(url)("delete_prefix", "k") == failure("unknown", "forbidden")


@pytest.mark.parametrize("are_done", [False, True])
def test_only_answered_writes_widen_the_window(start: Callable[..., Driver], are_done: bool) -> None:
    puts = 16
    at_first = 5  # of 100 kB, in 512 KiB
    with scripted(*[done() if are_done else BAD_REQUEST] * puts, None) as (url, seen):
        call = start(url)
        assert call("puts", "k", "x" * 100_000, puts) == (puts if are_done else 0)

        call.send("puts", "k", "x" * 100_000, puts)
        wait_for("the window is full", lambda: len(seen) >= puts + at_first + are_done)
        time.sleep(0.3)
        under_way = len({it.key for it in seen[puts:]})
    assert under_way > at_first if are_done else under_way == at_first


@pytest.mark.parametrize(("status", "code"), [(401, "unauthorized"), (421, "wrong_cluster")])
def test_dead_node_hides_no_refusal_from_a_wait(start, status, code):
    with scripted(refusal(status, code)) as (url, _), scripted(LOST) as (dead, _):
        call = start(f"{url},{dead}", timeout_ms=1000)
        assert [call(op, "k", "", 5000) for op in ("watch", "follow", "lock")] == [failure("not_done", code)] * 3
