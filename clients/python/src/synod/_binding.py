"""The cluster that a client stays with: the pinned one, or else the first that answers."""

import os
import re


class Binding:
    def __init__(self, pin: str | None) -> None:
        if pin is None:
            pin = pin_of_environment()
        if pin and not re.fullmatch(r"[0-9a-fA-F]{16}", pin):
            raise ValueError(f"cluster_id or SYNOD_CLUSTER_ID is {pin!r}, not the 16 hex digits of `synod status`")
        # `setdefault` is atomic, so only one of several threads can bind the client.
        self._bound = {"id": pin.lower()} if pin else {}

    def header(self) -> str:
        """The line with which a request asks the nodes of other clusters to refuse it."""
        cluster = self._bound.get("id")
        return f"Synod-Cluster: {cluster}\r\n" if cluster else ""

    def check(self, status: int, cluster: str | None) -> str | None:
        """Takes the cluster that a response names. Returns why the response must not be used, if that is so."""
        # A node that cannot serve this client says nothing about where its data is.
        if cluster is None or status in (401, 421, 503):
            return None
        bound = self._bound.setdefault("id", cluster)
        return None if cluster == bound else f"the node belongs to cluster {cluster}, but this client uses {bound}"


def pin_of_environment() -> str:
    """A command such as `synod lock` passes on the cluster that it has found, but `SYNOD_URLS` may name another."""
    pin = os.environ.get("SYNOD_CLUSTER_ID", "")
    return "" if os.environ.get("SYNOD_CLUSTER_FOUND", "").startswith(pin + "@") else pin
