"""A web service that follows its settings, and takes a lock in a handler. Beside `make run-cluster`, run:

python3 -m venv target/venv
target/venv/bin/pip install ./clients/python fastapi uvicorn
target/venv/bin/uvicorn --app-dir examples fastapi_app:app
curl -X POST localhost:8000/customers/7/invoices
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException
from synod import LockHeldError, Op, Snapshot, UnavailableError
from synod.asyncio import Client

log = logging.getLogger(__name__)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Runs in each worker process, so that each has its own client and its own copy of the settings."""
    async with Client(on_retry=log.warning) as app.state.synod:
        copies = app.state.synod.follow("config/")
        app.state.settings = await anext(copies)
        follower = asyncio.create_task(keep_settings(copies))
        yield
    await follower  # closing the client has ended it


async def keep_settings(copies: AsyncIterator[Snapshot]) -> None:
    try:
        async for copy in copies:
            app.state.settings = copy
    except Exception:
        log.exception("the settings are no longer updated")


app = FastAPI(lifespan=lifespan)


@app.get("/settings")
async def settings() -> dict[str, str]:
    return dict(app.state.settings)


@app.post("/customers/{customer}/invoices")
async def create_invoice(customer: int) -> dict[str, int]:
    """After a lost lock or an unknown outcome, the work may be half done. Those errors become status 500."""
    client: Client = app.state.synod
    try:
        lock = await client.lock(f"invoices/{customer}", wait=30)
    except (LockHeldError, UnavailableError) as error:
        raise HTTPException(503, "try again later") from error
    async with lock:
        await asyncio.sleep(0.1)  # do the work here that must not run twice at once
        result = await client.txn([lock.fence], [Op.incr(f"invoices/{customer}")])
    if not result.held:
        raise HTTPException(500, "the lock was lost")
    return {"number": result.answers[0].number}
