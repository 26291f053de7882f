"""What each client sends, above all the names of its writes, and what it makes of rare responses."""

import os
import time
from collections.abc import Callable

import pytest
from harness import Driver, Link, failure, in_background, wait_for
from scripted import LOG_TIME, LOST, done, http_refusal, refusal, response, scripted

BAD_REQUEST = refusal(400, "bad_request")
NO_LEADER = refusal(503, "no_leader")


def test_writes_go_on_with_one_writer(start):
    with scripted(done(), refusal(403, "forbidden"), done()) as (url, seen):
        call = start(url)
        assert [call("put", "k") for _ in range(3)] == [1, failure("not_done", "forbidden"), 1]
    assert len({it.name.client for it in seen}) == 1
    assert [it.name.number for it in seen] == [1, 2, 3]
    assert 20_000 <= seen[0].name.valid_until - LOG_TIME <= 60_000


def test_write_keeps_its_name_only_in_doubt(start):
    with scripted(refusal(503, "stale_name"), LOST, NO_LEADER, done()) as (url, seen):
        assert start(url)("put", "k") == 1
    assert seen[0].name.number < seen[1].name.number and seen[1:] == [seen[1]] * 3


@pytest.mark.parametrize(
    ("settled", "result"),
    [
        (done(), 1),
        (refusal(409, "never_ran"), failure("not_done", "no_space")),
        (refusal(403, "forbidden"), failure("unknown", "no_space")),
    ],
    ids=["done", "never", "refused"],
)
def test_refused_write_in_doubt_is_settled(start, settled, result):
    with scripted(LOST, refusal(507, "no_space"), settled) as (url, seen):
        assert start(url)("put", "k") == result
    assert [(it.name, it.settles) for it in seen] == [(seen[0].name, settles) for settles in (False, False, True)]


def test_write_in_doubt_is_settled_before_its_deadline(start):
    def answer(call):
        return refusal(409, "never_ran") if call.settles else None

    # The second timeout ends before the first attempt would.
    for first, timeout_ms in [(LOST, 3000), (None, 2000)]:
        with scripted(first, answer) as (url, _):
            assert start(url, timeout_ms=timeout_ms)("put", "k")["error"] == "unavailable"


def test_lost_call_is_repeated(start, cluster, key):
    with Link(cluster) as link:
        link.loses_calls = True
        assert start(link.urls)("incr", key, "", 1) == 1
        assert not link.loses_calls


def test_negative_answer_ends_a_doubt(start, cluster, key):
    with Link(cluster) as link:
        call = start(link.urls)
        version = call("put", key, "blue")
        link.status_to_lose, link.replies_to_lose = 412, 1
        assert (call("cas", key, "red", version + 1), link.replies_to_lose) == (None, 0)
        link.status_to_lose, link.replies_to_lose = 404, 1
        assert (call("delete", key + "/none"), link.replies_to_lose) == (False, 0)


def test_repeated_write_runs_once(start, cluster, key):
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
    with scripted(done(), response({"held": False}), done()) as (url, seen):
        assert start(url)("try_lock", "k", "", 60_000) is None
    assert seen[1].body["keep_place"] is False


def test_prefix_is_deleted_in_one_request(start):
    with scripted(response({"count": 5000, "revision": 1})) as (url, seen):
        assert start(url)("delete_prefix", "k") == 5000
    assert len(seen) == 1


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
        under_way = len({it.name for it in seen[puts:]})
    assert under_way > at_first if are_done else under_way == at_first


@pytest.mark.parametrize(("status", "code"), [(401, "unauthorized"), (421, "wrong_cluster")])
def test_dead_node_hides_no_refusal_from_a_wait(start, status, code):
    with scripted(upgrade=http_refusal(status, code)) as (url, _), scripted(upgrade=LOST) as (dead, _):
        call = start(f"{url},{dead}", timeout_ms=1000)
        assert [call(op, "k", "", 5000) for op in ("watch", "follow", "lock")] == [failure("not_done", code)] * 3
