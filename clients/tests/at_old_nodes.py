"""Today's libraries at a node of 0.14.0. `tests/upgrade/libraries` points BUILT to that release."""

from collections.abc import Callable

from harness import Cluster, Driver, failure


def test_library_says_that_the_node_is_old(start: Callable[..., Driver], cluster: Cluster, key: str) -> None:
    for call in (start(), start(SYNOD_URLS="", SYNOD_ENDPOINTS=cluster.endpoints)):
        assert call("put", key) == failure("not_done", "old_node")
        assert "upgrade the nodes first" in call("why", key)
    assert cluster.read(key) == {}
