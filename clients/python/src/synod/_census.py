"""Finds out which cluster the addresses of a client without a pin lead to. The rule is that of `synod`.

A cluster wins as soon as more than half of all addresses belong to it. Otherwise the census waits for the other
answers, and fails if they show two clusters: the larger part may be an old cluster, while most nodes of the right one
are away.
"""

import math
import time
from collections import Counter
from collections.abc import Callable

from ._dial import Link, dial
from ._errors import NotDoneError, SynodError
from ._runtime import Runtime
from ._settings import Settings

# After the first node, the others get so many seconds, or as long again as that one took.
OTHERS_SECONDS = 0.25
# The leader and the first address are preferred, unless they answer this much later than the majority.
PREFERENCE_SECONDS = 0.05


class Census:
    def __init__(self, settings: Settings, runtime: Runtime, errors: dict[int, SynodError]) -> None:
        """`errors` receives the failure of each node as soon as it is known."""
        self._settings = settings
        self._runtime = runtime
        self._errors = errors
        self._links: dict[int, Link] = {}
        self._changed = runtime.flag()

    async def take(self, patience: float) -> dict[int, Link]:
        """The connections to the nodes of the winning cluster, in the order of their addresses."""
        began = time.monotonic()
        for node in range(len(self._settings.nodes)):
            self._runtime.spawn(self._greet(node, patience))

        await self._until(lambda: self._links or self._errors, math.inf)  # the lookups may be slow
        await self._until(lambda: self._links, patience)
        if not self._links:
            return {}
        await self._until(self._has_majority, max(OTHERS_SECONDS, time.monotonic() - began))
        await self._until(lambda: False, PREFERENCE_SECONDS)

        # Late connections close when the last greeting ends.
        links = dict(sorted(self._links.copy().items()))
        self._links.clear()
        votes = Counter(link.cluster for link in links.values())
        winner, count = votes.most_common(1)[0]
        if len(votes) == 1 or 2 * count > len(self._settings.nodes):
            return {node: link for node, link in links.items() if link.cluster == winner}

        found = ", ".join(f"{link.authority} is in {link.cluster}" for link in links.values())
        message = f"the addresses lead to {len(votes)} clusters: {found}. Correct them, or set SYNOD_CLUSTER_ID"
        self._errors |= dict.fromkeys(range(len(self._settings.nodes)), NotDoneError("wrong_cluster", message))
        return {}

    async def _greet(self, node: int, patience: float) -> None:
        result = await self._runtime.offload(lambda: dial(self._settings, self._settings.nodes[node], patience))
        if isinstance(result, Link):
            self._links[node] = result
        else:
            self._errors.setdefault(node, result)
        self._changed.set()

    def _has_majority(self) -> bool:
        votes = Counter(link.cluster for link in self._links.copy().values())
        return 2 * max(votes.values()) > len(self._settings.nodes)

    async def _until(self, condition: Callable[[], object], timeout: float) -> None:
        until = time.monotonic() + timeout
        while (left := until - time.monotonic()) > 0:
            self._changed = self._runtime.flag()
            if condition() or len(self._links) + len(self._errors) == len(self._settings.nodes):
                return
            await self._changed.wait(left)
