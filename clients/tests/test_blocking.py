"""Python's blocking client: threads, forks, signals, arguments, and the bytes of its channels."""

import gc
import itertools
import signal
import socket
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import synod
from harness import PATIENCE, ROOT, Link, in_background, run, wait_for
from scripted import ANSWER, FROZEN, LOST, Delayed, accepted, done, entry, event, frame, refusal, response, scripted
from synod._codec import events_of
from synod._threads import ThreadChannel

LEASE = response({"id": "1", "hold": "lease"}, 201)


def run_program(cluster, program):
    variables = {"SYNOD_URLS": cluster.urls(), "PYTHONPATH": str(ROOT / "clients/python/src")}
    return run(sys.executable, "-B", "-Wignore::DeprecationWarning", "-c", program, **variables)


@pytest.fixture
def client(cluster):
    with synod.Client(cluster.urls(), secret="") as client:
        yield client


def test_forked_child_leaves_the_parents_lock(cluster):
    program = """if True:
        import os, sys, synod
        client = synod.Client()
        with client.lock("fork", ttl=60) as lock:
            if os.fork():
                assert os.wait()[1] == 0
                assert client.lock_holder("fork").token == lock.token
            else:
                assert not lock.held
    """
    run_program(cluster, program)


def test_fork_beside_busy_threads(cluster):
    program = """if True:
        import os, threading, synod
        retries = []
        client = synod.Client(attempt_timeout=20, on_retry=retries.append)
        events = client.watch("forks/parent", after=client.put("forks/parent", "0") - 1)
        next(events)

        def count():
            for _ in range(50):
                client.incr("forks/parent")

        threads = [threading.Thread(target=count) for _ in range(4)]
        for thread in threads:
            thread.start()
        for number in range(1, 6):
            if not (child := os.fork()):
                with client.lock("forks"):
                    is_right = client.incr("forks/child") == number and next(events).changes[0].value == "1"
                events.close()
                client.close()
                os._exit(not is_right)
            assert os.waitpid(child, 0)[1] == 0
        assert [next(events).changes[0].value for _ in range(200)] == [str(n + 1) for n in range(200)]
        assert not retries
    """
    run_program(cluster, program)


def test_calls_leave_no_thread(client):
    before = set(sys._current_frames())
    next(client.watch("threads", after=client.put("threads", "") - 1))
    wait_for("the dials have ended", lambda: set(sys._current_frames()) <= before)


def test_threads_get_their_own_answers(cluster):
    def count(name):
        return [(client.incr(name), client.get(name).value) for _ in range(10)]

    retries = []
    with (
        Link(cluster) as link,
        synod.Client(link.urls, attempt_timeout=20, on_retry=retries.append) as client,
        ThreadPoolExecutor(32) as threads,
    ):
        results = list(threads.map(count, [f"own/{number}" for number in range(32)]))
    assert results == [[(number, str(number)) for number in range(1, 11)]] * 32
    assert (retries, len(link.accepted)) == ([], 1)


def test_interrupts_harm_no_other_thread(cluster):
    program = """if True:
        import random, signal, threading, synod
        sums, retries, is_armed = [], [], False
        client = synod.Client(timeout=55, attempt_timeout=20, on_retry=retries.append)

        def interrupt(*_):
            if is_armed:
                raise KeyboardInterrupt

        other = threading.Thread(target=lambda: sums.extend(client.incr("steady") for _ in range(100)))
        other.start()
        signal.signal(signal.SIGALRM, interrupt)
        random.seed(1)
        for _ in range(500):
            try:
                is_armed = True
                signal.setitimer(signal.ITIMER_REAL, random.uniform(0.00001, 0.002))
                while True:
                    assert client.get("interrupted") is None
            except KeyboardInterrupt:
                is_armed = False
        other.join()
        assert sums == list(range(1, 101)) and {error.code for error in retries} <= {"network"}
    """
    run_program(cluster, program)


def test_interrupt_while_the_answer_of_another_thread_is_delivered(monkeypatch):
    class InterruptedHead:
        def unpack_from(self, *_):
            monkeypatch.undo()
            raise KeyboardInterrupt

    def answer(call):
        if call.subject == b"unanswered":
            # The main thread reads for both, and is interrupted with the other's answer in its hands.
            wait_for("the main thread reads", lambda: any(channel._reader for channel in channels()))
            monkeypatch.setattr("synod._channel.ANSWER_HEAD", InterruptedHead())
            in_background(lambda: results.append(client.get("other").value))
            return None
        return entry("found")

    def channels():
        return [it for it in gc.get_objects() if type(it) is ThreadChannel and not it.failure]

    results = []
    with scripted(answer) as (url, _), synod.Client(url, timeout=15, attempt_timeout=15) as client:
        with pytest.raises(KeyboardInterrupt):
            client.get("unanswered")
        wait_for("the other thread has its answer", lambda: results == ["found"])


def test_signal_handler_calls_the_client_of_its_thread():
    def handle(*_):
        results.append(client.get("inner").value)

    def answer(call):
        if len(seen) == 1:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            wait_for("the handler has its answer", lambda: results)
        return entry(call.subject.decode())

    results = []
    previous = signal.signal(signal.SIGUSR1, handle)
    try:
        with scripted(answer) as (url, seen), synod.Client(url, timeout=20, attempt_timeout=20) as client:
            results.append(client.get("outer").value)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert results == ["inner", "outer"]


def test_release_after_close(client, cluster):
    lock = client.lock("closed", ttl=600)
    client.close()
    lock.release()
    assert cluster.read("lock/closed") == {}


def test_close_ends_a_lock_wait(client, cluster):
    client.put("lock/taken", "")
    with ThreadPoolExecutor() as threads:
        waiter = threads.submit(client.lock, "taken", ttl=600, wait=PATIENCE)
        wait_for("it waits", lambda: cluster.read("lock-queue/taken"))
        client.close()
        assert waiter.exception().code == "closed"
    wait_for("it has left", lambda: not cluster.read("lock-queue/taken"))


def test_waiters_have_left_after_close(client, cluster, monkeypatch):
    def wait():
        with pytest.raises(synod.NotDoneError, match="closed"):
            client.lock("exit", ttl=600)

    for module in ("_transport", "_lock"):
        monkeypatch.setattr(f"synod.{module}.CLEANUP_SECONDS_MAX", PATIENCE)
    cluster.write({"op": "put", "key": "lock/exit", "value": ""})
    for _ in range(40):
        in_background(wait)
    wait_for("all wait", lambda: len(cluster.read("lock-queue/exit/")) == 40)
    client.close()
    assert not cluster.read("lock-queue/exit/")


def test_lost_lock(client):
    with client.lock("locked") as lock:
        lock.release()
    with pytest.raises(KeyError), client.lock("locked"):
        client.delete("lock/locked")
        raise KeyError
    with client.lock("locked", strict=False):
        client.delete("lock/locked")


def test_lost_lock_without_renewals():
    with scripted(done(), done(), None) as (url, _), synod.Client(url) as client:
        lock = client.lock("k", ttl=1)
        assert lock.wait_lost(PATIENCE)
        with pytest.raises(synod.LockLostError):
            lock.release()


def test_block_of_a_lease_reports_an_unnoticed_loss(client):
    with client.lease(60):
        pass
    with client.lease(1) as lease:
        lease.release()

    with (
        scripted(LEASE, None) as (url, _),
        synod.Client(url) as silent,
        pytest.raises(synod.LeaseLostError),
        silent.lease(0.5),
    ):
        time.sleep(0.5)
    with scripted(LEASE, None) as (url, _), synod.Client(url) as silent, silent.lease(0.5) as lease:
        assert lease.wait_lost(PATIENCE)


def test_lock_wait_ends_in_an_outage():
    with (
        scripted(LEASE, None) as (url, _),
        synod.Client(url, timeout=55, attempt_timeout=0.5) as client,
    ):
        began = time.monotonic()
        with pytest.raises(synod.UnavailableError):
            client.lock("k", ttl=30, wait=0.1)
        assert time.monotonic() - began < 25


def test_dead_connection_costs_one_retry(cluster, monkeypatch):
    monkeypatch.setattr("synod._channel.UNCHECKED_SECONDS", PATIENCE)
    retries = []
    with Link(cluster) as link, synod.Client(link.urls, attempt_timeout=10, on_retry=retries.append) as client:
        client.incr("cut")
        link.cut()
        link.is_cut = False
        assert client.get("none") is None
    assert len(retries) == 1


@pytest.mark.parametrize("calls_max", [1, 64])
def test_write_inside_on_retry(calls_max: int) -> None:
    def on_retry(_: synod.SynodError) -> None:
        versions.append(client.put("log", "x" * 300_000))

    versions = []
    with (
        scripted(*[refusal(503, "no_leader")] * 2, done()) as (url, _),
        synod.Client(url, on_retry=on_retry, calls_max=calls_max, turn_timeout=5) as client,
    ):
        versions.append(client.put("k", "x" * 300_000))
    assert versions == [1, 1]


def test_closed_idle_connection_is_no_attempt(cluster, monkeypatch):
    monkeypatch.setattr("synod._channel.UNCHECKED_SECONDS", 0)
    retries = []
    with Link(cluster) as link, synod.Client(link.urls, on_retry=retries.append) as client:
        client.put("idle", "")
        link.cut()
        wait_for("the connection is closed", lambda: not link.open_connections())
        link.is_cut = False
        with pytest.raises(synod.NotDoneError):
            client.put("k" * 2000, "")
        assert not retries


def test_follow_yields_revisions_that_arrive_together(monkeypatch):
    monkeypatch.setattr("synod._watch.LAG_MAX", PATIENCE)
    with (
        scripted([event("progress", 1), event("change", 2), event("change", 3)]) as (url, _),
        synod.Client(url) as client,
    ):
        copies = client.follow("")
        assert [next(copies).revision for _ in range(3)] == [1, 2, 3]


def test_progress_wakes_only_a_watch_that_waits_for_it(monkeypatch):
    read = []
    monkeypatch.setattr("synod._watch.events_of", lambda body: read.append(body) or events_of(body))
    steps = threading.Semaphore(0)

    def next_step(*script):
        return lambda _: steps.acquire(timeout=PATIENCE) and list(script)

    quiet = event("progress", 2)
    first = [event("initial", k="1"), Delayed(0.3, event("progress", 1)), next_step(quiet, event("progress", 3), LOST)]
    second = [event("progress", 3), event("change", 4, 5, k="2"), Delayed(0.3, event("progress", 5))]
    second += [next_step(event("progress", 6), event("change", 7, k="3"), LOST)]
    third = [event("progress", 7), event("change", 8, k="4")]
    with scripted(first, second, third) as (url, seen), synod.Client(url, attempt_timeout=20) as client:
        watch = client.watch("k", initial=True)
        for revision in (1, 4, 7, 8):
            assert next(watch).revision == revision
            steps.release()
    assert [it.path.partition("&")[2] for it in seen] == ["initial", "after=3", "after=7"]
    assert quiet.body not in read


def test_large_changes_do_not_make_a_consumer_slow(monkeypatch):
    monkeypatch.setattr("synod._channel.LAG_MAX", PATIENCE)
    changes = [event("change", 2, k="x" * 2_000_000), event("change", 3), event("change", 4)]
    answers = b"".join(frame(ANSWER, 1, (200).to_bytes(2) + bytes(8) + it.body, 1) for it in changes)
    with scripted(answers) as (url, seen), synod.Client(url, attempt_timeout=20) as client:
        assert [it.revision for it in itertools.islice(client.watch("k", after=1), 3)] == [2, 3, 4]
    assert len(seen) == 1


def test_pages_of_a_stale_list_show_one_revision(client):
    keys = [f"stale/{number:04}" for number in range(1010)]
    client.txn(then=[synod.Op.put(key, "") for key in keys])
    entries = client.list("stale/", stale=True)
    first = next(entries)
    client.delete(keys[-1])
    assert [(it.key, it.revision) for it in entries] == [(key, first.revision) for key in keys[1:]]


def test_wrong_arguments(client):
    for cause, call in [
        ("SSLContext", lambda: synod.Client("https://127.0.0.1", tls=False)),
        ("calls_max", lambda: synod.Client(calls_max=0)),
        ("positive", lambda: synod.Client(turn_timeout=0)),
        ("not a URL", lambda: synod.Client("http://127.0.0.1/a b")),
        ("limit", lambda: next(client.list(limit=0))),
        ("at is", lambda: client.get("k", at="1&raw")),
        ("TTL", lambda: client.expire("k", 0)),
        ("wait", lambda: client.lock("k", wait=float("nan"))),
        ("holders", lambda: client.lock("k", holders=0)),
        ("str or bytes", lambda: client.delete_prefix(None)),
    ]:
        with pytest.raises((TypeError, ValueError), match=cause):
            call()


def test_harmless_mistakes_get_a_warning(client, cluster):
    async def log(_):
        pass

    revision = client.put("warned", "")
    for cause, call in [
        ("on_retry", lambda: synod.Client(cluster.urls(), on_retry=log).get("warned")),
        ("SSLContext", lambda: synod.Client(cluster.urls(), tls=True).get("warned")),
        ("True or False", lambda: next(client.watch("", prefix="warn", after=revision - 1))),
    ]:
        with pytest.warns(UserWarning, match=cause) as warnings:
            assert call().revision == revision
        assert len([it for it in warnings if it.category is UserWarning]) == 1


def test_loose_arguments_of_released_programs(cluster, monkeypatch):
    class Seconds(float):
        def __gt__(self, other):  # as in NumPy, the result is no bool
            return int(float(self) > other)

    with synod.Client(cluster.urls() + "#first", tls=False, on_retry=False) as client:
        revision = client.put("loose", "")
        for key, prefix in [("loose", ""), ("loo", "loo"), ("loo", "yes")]:
            assert next(client.watch(key, prefix=prefix, after=revision - 1)).revision == revision
        client.lock("loose", wait=Seconds(PATIENCE)).release()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    monkeypatch.setattr("ssl.SSLContext", type("Patched", (ssl.SSLContext,), {}))
    synod.Client("https://127.0.0.1", tls=context)


@pytest.fixture
def slow_lookup(monkeypatch):
    lookup = socket.getaddrinfo
    monkeypatch.setattr("socket.getaddrinfo", lambda *it, **options: time.sleep(0.5) or lookup(*it, **options))


def test_slow_lookup_serves_a_later_attempt(slow_lookup):
    with scripted(done()) as (url, _), synod.Client(url, attempt_timeout=0.2) as client:
        assert client.put("k", "") == 1


def test_nothing_is_sent_after_the_timeout(slow_lookup):
    with scripted(done()) as (url, seen), synod.Client(url, timeout=0.1) as client:
        with pytest.raises(synod.UnavailableError):
            client.put("k", "")
        wait_for("the dial goes on", lambda: seen.upgrades)
        assert not seen


def test_channel_that_opens_after_close_is_closed(cluster, slow_lookup):
    with Link(cluster) as link:
        with synod.Client(link.urls, timeout=0.1) as client, pytest.raises(synod.UnavailableError):
            client.put("k", "")
        wait_for("it has opened", lambda: link.accepted)
        wait_for("it has closed", lambda: not link.open_connections())


def test_interim_response_of_a_proxy():
    with (
        scripted(done(), upgrade=b"HTTP/1.1 100 Continue\r\n\r\n" + accepted()) as (url, _),
        synod.Client(url) as client,
    ):
        assert client.put("k", "") == 1


def test_malformed_bytes_are_retried():
    upgrades = [
        b"-ERR unknown command\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"x" * 200_000,
        b"HTTP/1.1 503 -\r\nContent-Length: many\r\n\r\n",
        b"HTTP/1.0 503 -\r\nContent-Length: 999\r\n\r\n{}",
    ]
    answer = frame(ANSWER, 1, bytes(50))
    frames = [b"\xff" * 20, bytes(20), answer[:-1] + b"x", frame(ANSWER, 1, b""), [answer[:30], LOST]]
    retries = []
    with (
        scripted(*frames, entry("v"), upgrade=[*upgrades, accepted()]) as (url, _),
        synod.Client(url, attempt_timeout=10, timeout=55, on_retry=retries.append) as client,
    ):
        assert client.get("k").value == "v"
    assert [error.code for error in retries] == ["network"] * (len(upgrades) + len(frames))


def test_frames_may_pause_at_any_byte():
    answers = frame(ANSWER, 99, bytes(10)) + frame(ANSWER, 1, (200).to_bytes(2) + bytes(8) + entry("slow").body)
    pause = itertools.repeat(lambda _: time.sleep(0.002))
    script = [part for pair in zip(map(int.to_bytes, answers), pause, strict=False) for part in pair]
    with scripted([*script, FROZEN]) as (url, _), synod.Client(url, attempt_timeout=10) as client:
        assert client.get("k").value == "slow"
