"""A transaction with a failed write is an error, and changes nothing."""

import re

import pytest
from harness import Link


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
