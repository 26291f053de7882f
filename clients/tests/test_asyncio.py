"""Python's asyncio client: cancellation, bursts, and the FastAPI example."""

import asyncio
import contextlib
import functools
import http.client
import inspect
import itertools
import json
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import synod
from harness import ENVIRONMENT, PATIENCE, ROOT, Link, run, wait_for
from scripted import done, response, scripted
from synod.asyncio import Client
from synod.asyncio._client import Pending

LIBRARY = str(ROOT / "clients/python/src")


def in_loop(test):
    """Runs a test in an event loop. It must leave no task, and no error that the loop would print."""

    async def checked(fixtures):
        errors = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        await asyncio.wait_for(test(**fixtures), PATIENCE)
        assert (errors, asyncio.all_tasks()) == ([], {asyncio.current_task()})

    return functools.wraps(test)(lambda **fixtures: asyncio.run(checked(fixtures)))


async def until(condition):
    while not condition():
        await asyncio.sleep(0.01)


async def cancel(task):
    """Cancels a task at each of its awaits, as anyio does."""
    while task.cancel():
        await asyncio.sleep(0)


@pytest.mark.parametrize("name", ["Client", "Lease", "Lock"])
def test_same_names_as_the_blocking_client(name):
    def calls(module):
        functions = inspect.getmembers(getattr(module, name), inspect.isfunction)
        return {name: inspect.signature(it).parameters for name, it in functions if name[0] != "_" or "init" in name}

    assert calls(synod.asyncio) == calls(synod)


@in_loop
async def test_cancelled_waiter_leaves_nothing(cluster):
    cluster.write({"op": "put", "key": "lock/taken", "value": ""})
    with Link(cluster) as link:
        async with Client(link.urls) as client:
            waiter = asyncio.create_task(client.lock("taken", ttl=600))
            await until(lambda: cluster.read("lock-queue/taken"))
            await cancel(waiter)
            assert waiter.cancelled()
            await until(lambda: not cluster.read("lock-queue/taken") and link.open_connections() == 1)
        await until(lambda: link.open_connections() == 0)


@in_loop
async def test_cancellation_at_each_await_frees_the_lock(cluster):
    async def block():
        async with client.lock("steps", ttl=600, strict=True):
            await client.incr("steps")

    class Counted(Pending):
        steps = 0

        def send(self, value):
            self.steps += 1
            return super().send(value)

    async with Client(cluster.urls()) as client:
        for steps in itertools.count(1):
            task = asyncio.create_task(counted := Counted(block()))
            while counted.steps < steps and not task.done():
                await asyncio.sleep(0)
            await cancel(task)
            await block()  # it would wait for ten minutes behind a lock or waiter that is left
            if not task.cancelled():
                break
    assert task.result() is None and steps > 4


@in_loop
async def test_cancelled_watch_closes_its_connection(cluster):
    with Link(cluster) as link:
        async with Client(link.urls) as client:
            copies = client.follow("quiet/")
            assert await anext(copies) == {}
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(copies), 0.05)
            await until(lambda: link.open_connections() == 0)


@in_loop
async def test_follow_is_cancelled_at_any_moment(cluster):
    async def follow():
        async for _ in client.follow("quiet/"):
            copied.set()

    with Link(cluster) as link:
        async with Client(link.urls) as client:
            for is_open, iterations in itertools.product([False, True], range(20)):
                copied = asyncio.Event()
                task = asyncio.create_task(follow())
                if is_open:
                    await copied.wait()
                for _ in range(iterations):
                    await asyncio.sleep(0)
                task.cancel()
                await asyncio.wait([task], timeout=10)
                assert task.cancelled()
            await until(lambda: link.open_connections() == 0)


@in_loop
async def test_long_lock_waits_give_up_their_turns():
    with scripted({"/v1/txn": done()}) as (url, seen):
        async with Client(url, timeout=0.5) as client:
            waiters = [asyncio.create_task(client.lock("k", wait=3600)) for _ in range(64)]
            await until(lambda: seen)
            with contextlib.suppress(synod.SynodError):
                await asyncio.wait_for(client.put("k", ""), 15)
            assert not any(it.done() for it in waiters)
            await asyncio.gather(*map(cancel, waiters))


@in_loop
async def test_short_deadline_leaves_a_silent_node(cluster):
    with scripted(None) as (silent, seen):
        async with Client([silent, cluster.urls()], attempt_timeout=PATIENCE) as client:
            call = asyncio.create_task(client.get("none"))
            await until(lambda: seen)
            await cancel(call)
            assert await client.get("none") is None


@in_loop
async def test_burst_needs_no_threads(cluster):
    threads = threading.active_count()
    async with Client(cluster.urls()) as client:
        assert sorted(await asyncio.gather(*(client.incr("burst") for _ in range(5000)))) == list(range(1, 5001))
        assert threading.active_count() <= threads


@in_loop
async def test_burst_in_an_outage_takes_one_timeout():
    with scripted(None) as (url, seen):
        async with Client(url, timeout=1) as client:
            errors = await asyncio.gather(*(client.get("k") for _ in range(5000)), return_exceptions=True)
    assert {type(error) for error in errors} == {synod.UnavailableError} and len(seen) < 2500


@in_loop
async def test_renewals_pass_waiting_calls():
    with scripted({"/v1/leases": response({"id": "1"}), "/v1/txn": done()}) as (url, seen):
        async with Client(url, timeout=55, attempt_timeout=55) as client:
            await client.lease(6)
            calls = [asyncio.create_task(client.get("k")) for _ in range(200)]
            await until(lambda: any(it.path == "/v1/txn" for it in seen[65:]))
            assert sum(it.path == "/v1/keys/k" for it in seen) <= 64
            for call in calls:
                call.cancel()
            await asyncio.wait(calls)
            assert await client.put("k", "") == 1, "the cancelled calls have given up their turns"


@in_loop
async def test_close_ends_running_and_waiting_calls():
    with scripted(None) as (url, seen):
        async with Client(url, timeout=55, attempt_timeout=55) as client:
            calls = asyncio.gather(*(client.incr("k") for _ in range(70)), return_exceptions=True)
            await until(lambda: len(seen) == 64)
        errors = await asyncio.wait_for(calls, 30)
    assert [type(it) for it in errors] == [synod.UnknownOutcomeError] * 64 + [synod.NotDoneError] * 6


@in_loop
async def test_release_after_close(cluster):
    async with Client(cluster.urls()) as client:
        lock = await client.lock("closed", ttl=600)
    assert not lock.held
    await lock.release()
    assert cluster.read("lock/closed") == {}


def test_second_event_loop_is_refused(cluster):
    client = Client(cluster.urls())
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(client.get("none"))
        with pytest.raises(RuntimeError, match="one client for each loop"):
            asyncio.run(client.get("none"))
        loop.run_until_complete(client.close())


def test_missing_extra_is_named():
    program = "try: import synod.asyncio\nexcept ImportError as error: print(error)"
    assert "[asyncio]" in run(sys.executable, "-BSc", program, PYTHONPATH=LIBRARY)


def test_program_of_the_manual(cluster):
    section = (ROOT / "docs/libraries.md").read_text().split("## asyncio")[1]
    program = section.split("```python\n")[1].split("```")[0]
    assert "blue" in run(sys.executable, "-Bc", program, SYNOD_URLS=cluster.urls(), PYTHONPATH=LIBRARY)


def test_fastapi_example(cluster):
    def ask(method, path):
        with contextlib.closing(http.client.HTTPConnection(*listener.getsockname(), timeout=PATIENCE)) as connection:
            connection.request(method, path)
            return json.load(connection.getresponse())

    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        command = [sys.executable, "-Bm", "uvicorn", "fastapi_app:app", "--log-level", "warning"]
        env = ENVIRONMENT | {"SYNOD_URLS": cluster.urls(), "PYTHONPATH": f"{LIBRARY}:{ROOT / 'examples'}"}
        pipes = {"pass_fds": [listener.fileno()], "stderr": subprocess.PIPE}
        server = stack.enter_context(subprocess.Popen([*command, "--fd", str(listener.fileno())], env=env, **pipes))
        threads = stack.enter_context(ThreadPoolExecutor(2))
        stack.callback(server.kill)

        cluster.write({"op": "put", "key": "lock/invoices/7", "value": ""})
        invoices = [threads.submit(ask, "POST", "/customers/7/invoices") for _ in range(2)]
        wait_for("both requests wait", lambda: len(cluster.read("lock-queue/invoices/7")) == 2)
        cluster.write({"op": "put", "key": "config/shape", "value": "round"})
        wait_for("the server answers meanwhile", lambda: ask("GET", "/settings").get("config/shape") == "round")
        cluster.write({"op": "delete", "key": "lock/invoices/7"})
        assert sorted(it.result()["number"] for it in invoices) == [1, 2]
        server.terminate()
        assert server.communicate(timeout=PATIENCE)[1] == b""
