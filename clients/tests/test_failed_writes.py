"""A transaction with a failed write is an error, which says truthfully whether anything has changed."""

import re

import pytest
from harness import Link
from scripted import done, response, scripted


def assert_failed(reply, kind):
    assert (reply["error"], reply["code"]) == (kind, "not_a_number")
    assert re.search(r"then\[1\] \(incr.*\) failed", reply["message"])


@pytest.mark.parametrize("replies_to_lose", [0, 2])
def test_nothing_changes(start, cluster, key, replies_to_lose):
    key += str(replies_to_lose)
    cluster.write({"op": "put", "key": key, "value": "10.50"})
    with Link(cluster) as link:
        link.status_to_lose, link.replies_to_lose = 409, replies_to_lose
        call = start(link.urls)
        assert_failed(call("pay", key), "not_done")
        assert (cluster.read(key), link.replies_to_lose) == ({key: "10.50"}, 0)

        cluster.write({"op": "put", "key": key, "value": "10"})
        assert call("pay", key) is True
        assert cluster.read(key) == {key: "11", f"{key}/paid": ""}


def test_other_writes_stay_before_the_upgrade_is_finished(start):
    fields = {"error": "not_a_number", "message": "then[1] (incr) failed", "outcome": "partial", "index": 1}
    with scripted(response(fields, 409), done()) as (url, seen):
        assert_failed(start(url)("pay", "k"), "unknown")
    assert len(seen) == 1


@pytest.mark.parametrize(("first", "kind"), [("done", "unknown"), ("not_found", "not_done")])
def test_failure_with_status_200(start, first, kind):
    answers = [{"answer": first}, {"answer": "failed", "error": "not_a_number"}]
    with scripted(response({"held": True, "answers": answers, "revision": 1})) as (url, _):
        assert_failed(start(url)("pay", "k"), kind)
