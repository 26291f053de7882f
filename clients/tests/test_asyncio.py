"""Python's asyncio client: cancellation, bursts, and the FastAPI example."""

import asyncio
import contextlib
import functools
import gc
import http.client
import inspect
import itertools
import json
import socket
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import ANY, create_autospec

import pytest
import synod
from harness import ENVIRONMENT, PATIENCE, ROOT, Cluster, Link, own_host, run, wait_for
from scripted import FROZEN, LOST, accepted, done, entry, event, refusal, response, scripted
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
            await until(lambda: not cluster.read("lock-queue/taken"))
        await until(lambda: link.open_connections() == 0)


@in_loop
async def test_cancellation_at_each_await_frees_the_lock(cluster):
    async def block():
        async with client.lock("steps", ttl=600):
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
async def test_dropped_watch_is_cancelled():
    with scripted(done()) as (url, seen):
        async with Client(url) as client:
            copies = client.follow("quiet/")
            assert await anext(copies) == {}
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(copies), 0.05)
            del copies
            gc.collect()
            await until(lambda: seen.cancelled)


@in_loop
async def test_watch_survives_timeouts(cluster):
    async with Client(cluster.urls()) as client:
        events = client.watch("polled", after=await client.put("polled", ""))
        for _ in range(3):
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(events), 0.02)
            assert await client.put("polled", "") == (await anext(events)).revision
        await events.aclose()
        assert await anext(events, None) is None


@in_loop
async def test_watch_opens_between_polls(cluster):
    async with Client(cluster.urls()) as client:
        revision = await client.put("opened", "")
        events = client.watch("opened", after=revision - 1)
        while True:
            poll = asyncio.ensure_future(anext(events))
            await asyncio.sleep(0)
            await cancel(poll)
            if not poll.cancelled():
                break
            await asyncio.sleep(0.01)
    assert poll.result().revision == revision


@in_loop
async def test_lock_waiters_report_an_outage():
    with scripted(None) as (url, _):
        async with Client(url, attempt_timeout=0.1) as client:
            errors = await asyncio.gather(*(client.lock("k", wait=0.1) for _ in range(17)), return_exceptions=True)
    assert {type(error) for error in errors} == {synod.UnavailableError}


@in_loop
async def test_polled_watch_leaves_a_silent_node():
    retries = []
    with scripted([event("progress", 1), FROZEN]) as (url, _):
        async with Client(url, attempt_timeout=0.5, on_retry=retries.append) as client:
            events = client.watch("k")
            while not retries:
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(anext(events), 0.05)
    assert retries[0].code == "watch_ended"


@in_loop
async def test_follow_is_cancelled_at_any_moment():
    async def follow():
        async for _ in client.follow("quiet/"):
            copied.set()

    with scripted(done()) as (url, seen):
        async with Client(url) as client:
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
            del task
            gc.collect()
            await until(lambda: len(seen.cancelled) == len(seen))


@in_loop
async def test_lock_waits_take_no_turns():
    with scripted({"/v1/keys/": done(), "/v1/leases": done()}) as (url, seen):
        async with Client(url, turn_timeout=5) as client:
            waiters = [asyncio.create_task(client.lock("k", wait=3600)) for _ in range(64)]
            await until(lambda: len(seen) == 2 * 64)
            assert await client.put("k", "") == 1
            assert not any(it.done() for it in waiters)
            await asyncio.gather(*map(cancel, waiters))


@in_loop
async def test_short_deadline_leaves_a_silent_node():
    with scripted(None) as (silent, seen), scripted(done()) as (healthy, served):
        async with Client([silent, healthy], attempt_timeout=PATIENCE) as client:
            while not served:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(client.get("k"), 0.1)
    assert seen


@in_loop
async def test_burst_needs_no_threads(cluster):
    threads = threading.active_count()
    async with Client(cluster.urls()) as client:
        assert sorted(await asyncio.gather(*(client.incr("burst") for _ in range(5000)))) == list(range(1, 5001))
        await until(lambda: threading.active_count() <= threads)


@in_loop
async def test_burst_in_an_outage_takes_one_timeout():
    with scripted(None) as (url, seen):
        async with Client(url, timeout=1) as client:
            errors = await asyncio.gather(*(client.get("k") for _ in range(5000)), return_exceptions=True)
    assert {type(error) for error in errors} == {synod.UnavailableError} and len(seen) < 2500


@in_loop
async def test_few_watches_retry_in_an_outage():
    has_leader = False
    with scripted(lambda _: event("change", 2) if has_leader else refusal(503, "no_leader")) as (url, seen):
        async with Client(url, timeout=55, attempt_timeout=20) as client:
            events = asyncio.gather(*(anext(client.watch(str(number), after=1)) for number in range(500)))
            await until(lambda: len(seen) >= 900)
            assert len({it.path for it in seen[500:]}) < 100
            has_leader = True
            assert {it.revision for it in await events} == {2}


@in_loop
async def test_renewals_pass_waiting_calls():
    with scripted(lambda call: None if call.path == "/v1/txn" else done()) as (url, seen):
        async with Client(url, timeout=55, attempt_timeout=55) as client:
            await client.lease(6)
            calls = [asyncio.create_task(client.incr("k")) for _ in range(200)]
            await until(lambda: any(it.path == "/v1/renewals" for it in seen[65:]))
            assert sum(it.path == "/v1/txn" for it in seen) == 64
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


@in_loop
async def test_cancellation_keeps_a_healthy_node(monkeypatch):
    monkeypatch.setattr("synod._retry.SILENCE_MIN", PATIENCE)
    with scripted(done(), None, done()) as (url, seen), scripted(done()) as (other, strayed):
        async with Client([url, other]) as client:
            await client.put("k", "")
            call = asyncio.create_task(client.put("k", ""))
            await until(lambda: seen[1:])
            await cancel(call)
            await client.put("k", "")
    assert not strayed


@in_loop
async def test_calls_of_a_dead_connection_share_the_next():
    with scripted(*[None] * 4, LOST, done()) as (url, seen):
        async with Client(url, attempt_timeout=20) as client:
            assert await asyncio.gather(*(client.put("k", "") for _ in range(5))) == [1] * 5
    assert len(seen.upgrades) == 2


@in_loop
async def test_lookup_needs_no_default_executor(monkeypatch):
    def getaddrinfo(_, port, **__):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port)) for address in addresses]

    await asyncio.get_running_loop().shutdown_default_executor()
    with scripted(done(), host="127.0.0.1") as (url, _), socket.socket() as refusing:
        addresses = [own_host(), "127.0.0.1"]
        refusing.bind((addresses[0], int(url.rpartition(":")[2])))
        monkeypatch.setattr("socket.getaddrinfo", getaddrinfo)
        async with Client(url.replace("127.0.0.1", "localhost")) as client:
            assert await client.put("k", "") == 1


@in_loop
async def test_limits_of_turns():
    with scripted(None, done()) as (url, seen):
        async with Client(url, attempt_timeout=55, calls_max=1, turn_timeout=0.05) as client:
            first = asyncio.create_task(client.put("k", ""))
            await until(lambda: seen)
            for error in await asyncio.gather(client.incr("k"), *map(client.get, "ab"), return_exceptions=True):
                assert isinstance(error, synod.UnavailableError) and "its turn" in error.message
            await cancel(first)
            assert await client.put("k", "") == 1


@pytest.mark.parametrize("closes", [False, True])
@in_loop
async def test_many_waiters_leave_on_one_connection(cluster, monkeypatch, closes):
    cluster.write({"op": "put", "key": "lock/crowded", "value": ""})
    with Link(cluster) as link:
        async with Client(link.urls, calls_max=4, attempt_timeout=20) as client:
            waiters = [asyncio.create_task(client.lock("crowded", ttl=600)) for _ in range(100)]
            await until(lambda: len(cluster.read("lock-queue/crowded")) == 100)
            with pytest.raises(synod.LockHeldError):
                await client.lock("crowded", wait=0.1)
            if closes:
                for module in ("_transport", "_lock"):
                    monkeypatch.setattr(f"synod.{module}.CLEANUP_SECONDS_MAX", PATIENCE)
                await client.close()
                assert not cluster.read("lock-queue/crowded")
            await asyncio.gather(*map(cancel, waiters))
            await until(lambda: not cluster.read("lock-queue/crowded"))
    assert len(link.accepted) == 1


@in_loop
async def test_dropped_client_closes_its_connections(cluster):
    with Link(cluster) as link:
        await Client(link.urls).get("none")
        gc.collect()
        await until(lambda: link.open_connections() == 0)


@in_loop
async def test_call_right_after_a_node_has_closed_tls(tmp_path):
    async def call(delay, client):
        for _ in range(delay):
            await asyncio.sleep(0)
        await client.count()

    with Cluster(tmp_path, size=1) as cluster, contextlib.ExitStack() as stack:
        cluster.secure()
        cluster.start(0)
        admin = tmp_path / "certs/user-admin"
        tls = ssl.create_default_context(cafile=admin / "ca.crt")
        tls.load_cert_chain(admin / "tls.crt", admin / "tls.key")
        async with Client(cluster.urls(scheme="https"), tls=tls, timeout=55) as client:
            await client.count()  # the node is up
        upgrade = accepted(client._transport.settings.cluster)
        spare, _ = stack.enter_context(scripted(response({"count": 0}), upgrade=upgrade))
        clients = [Client([cluster.urls(scheme="https"), spare], tls=tls, attempt_timeout=20) for _ in range(6)]
        for client in clients:
            await client.count()
        cluster.kill(0)  # all clients see the end of their connection in the same iteration
        await asyncio.gather(*map(call, range(6), clients, strict=True))
        for client in clients:
            await client.close()


def test_iterators_come_from_async_generator_functions():
    for owner, name in itertools.product([Client, Client()], ["list", "watch", "follow"]):
        assert inspect.isasyncgenfunction(getattr(owner, name))
    with pytest.raises(TypeError, match="key"):
        create_autospec(Client, instance=True).watch()


@pytest.mark.parametrize("end", ["cancel", "timeout"])
@in_loop
async def test_waiters_leave_a_busy_client(cluster, end):
    cluster.write({"op": "put", "key": f"lock/{end}", "value": ""})
    wait = 5 if end == "timeout" else 600
    async with Client(cluster.urls(), calls_max=1, attempt_timeout=20) as client:
        waiters = [asyncio.create_task(client.lock(end, ttl=600, wait=wait)) for _ in range(40)]
        await until(lambda: len(cluster.read(f"lock-queue/{end}/")) == 40)
        client._transport._turns.enter("an ordinary call that never ends", 1)
        if end == "cancel":
            await asyncio.gather(*map(cancel, waiters))
        errors = await asyncio.gather(*waiters, return_exceptions=True)
        assert {type(it) for it in errors} == {asyncio.CancelledError if end == "cancel" else synod.LockHeldError}
        await until(lambda: not cluster.read(f"lock-queue/{end}/"))


@in_loop
async def test_cancelled_close_frees_locks_and_places(cluster):
    async def job():
        async with client, client.lock("closing", ttl=600):
            await asyncio.sleep(PATIENCE)

    client = Client(cluster.urls())
    holder = asyncio.create_task(job())
    cluster.write({"op": "put", "key": "lock/standby", "value": ""})
    waiter = asyncio.create_task(client.lock("standby", ttl=600))
    await until(lambda: cluster.read("lock/closing") and cluster.read("lock-queue/standby"))
    await cancel(holder)
    assert holder.cancelled() and cluster.read("lock/closing") == cluster.read("lock-queue/standby") == {}
    with pytest.raises(synod.NotDoneError, match="closed"):
        await waiter


@in_loop
async def test_close_ends_a_stuck_write():
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        loop = asyncio.get_running_loop()
        client = Client(f"http://127.0.0.1:{server.getsockname()[1]}", timeout=55, attempt_timeout=55)
        write = asyncio.create_task(client.put("k", "x" * 15_000_000))
        with (await loop.sock_accept(server))[0] as node:
            await loop.sock_recv(node, 4096)
            await loop.sock_sendall(node, accepted())
            await loop.sock_recv(node, 1)
            await asyncio.wait_for(client.close(), 20)
            with pytest.raises(synod.UnknownOutcomeError, match="closed"):
                await write


@in_loop
async def test_cancelled_calls_leave_no_backlog(monkeypatch):
    monkeypatch.setattr("synod._retry.SILENCE_MIN", PATIENCE)
    is_over = threading.Event()
    with scripted(lambda _: is_over.wait(PATIENCE) and None) as (url, seen):
        async with Client(url, timeout=55, attempt_timeout=55) as client:
            for _ in range(50):
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(client.put("k", b"x" * 1_000_000), 0.02)
                assert sum(it.unsent_bytes() for it in client._transport.lanes._channels) < 3_000_000
        is_over.set()
    assert len(seen.upgrades) > 1


@in_loop
async def test_cancelled_get_spares_the_others(cluster):
    async with Client(cluster.urls()) as client:
        for iterations in range(6):
            version = await client.put("spared", "")
            first, *others = (asyncio.create_task(client.get("spared")) for _ in range(3))
            for _ in range(iterations):
                await asyncio.sleep(0)
            await cancel(first)
            assert await asyncio.gather(*others) == [synod.Entry("spared", "", version, None, ANY)] * 2


@in_loop
async def test_later_get_joins_no_request_under_way():
    with scripted(None, entry(version=2)) as (url, seen):
        async with Client(url, timeout=55, attempt_timeout=55) as client:
            earlier = [asyncio.create_task(client.get("k")) for _ in range(2)]
            await until(lambda: seen)
            assert (await client.get("k")).version == 2
            await asyncio.gather(*map(cancel, earlier))


def test_second_event_loop_is_refused(cluster):
    client = Client(cluster.urls())
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(client.get("none"))
        with pytest.raises(RuntimeError, match="one client for each loop"):
            asyncio.run(client.get("none"))
        loop.run_until_complete(client.close())


def test_no_dependency():
    run(sys.executable, "-BSc", "import synod.asyncio", PYTHONPATH=LIBRARY)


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


@in_loop
async def test_a_timer_that_fires_early_does_not_hide_the_cause_behind_a_timeout(monkeypatch):
    loop = asyncio.get_running_loop()
    call_at = loop.call_at
    monkeypatch.setattr(loop, "call_at", lambda when, *rest, **options: call_at(when - 0.01, *rest, **options))

    with scripted(upgrade=[b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n", FROZEN]) as (url, _):
        async with Client(url, timeout=1, attempt_timeout=5) as client:
            with pytest.raises(synod.UnavailableError) as raised:
                await client.get("a")
    assert raised.value.code == "http"
