"""The client for asyncio. It shares `Op`, `If`, the results and the errors with the blocking client in `synod`."""

from ._client import Client, Lease, Lock

__all__ = ["Client", "Lease", "Lock"]
