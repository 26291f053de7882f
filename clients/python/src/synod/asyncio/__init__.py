"""The client for asyncio. It shares `Op`, `If`, the results and the errors with the blocking client in `synod`."""

try:
    from ._client import Client, Lease, Lock
except ModuleNotFoundError as error:
    if error.name != "aiohttp":
        raise
    raise ModuleNotFoundError("synod.asyncio needs aiohttp: install the extra [asyncio]", name="aiohttp") from None

__all__ = ["Client", "Lease", "Lock"]
