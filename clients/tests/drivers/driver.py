"""Calls the Python library for the tests. `harness.Driver` describes the protocol."""

import contextlib
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import synod
from synod import If, Op

kept = None
many = []
seen = []
resumed = threading.Event()


def hexed(text):
    return None if text is None else synod.to_bytes(text).hex()


def say(reply):
    print(json.dumps(reply), flush=True)


def shown(result):
    if isinstance(result, synod.SynodError):
        return {"error": KINDS[type(result)], "code": result.code}
    return result and [hexed(result.value), result.version, result.ttl is not None]


def note_events(events, stalls=False):
    with contextlib.suppress(synod.CompactedError):
        for event in events:
            seen.append(event.revision)
            if stalls:
                resumed.wait()


def note_lock(client, name, ttl):
    with client.lock(name, ttl=ttl, strict=False):
        seen.append(name)


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def start_watch(client, key, after):
    in_background(note_events, client.watch(key, after=after))


def start_waiter(client, name, ttl):
    in_background(note_lock, client, name, ttl)


def release(lease):
    with contextlib.suppress(synod.LockLostError):
        lease.release()


def run(client, op, key, value, n):
    global kept
    match op:
        case "get" | "get_at":
            return shown(client.get(key, at=n or None))
        case "get_stale":
            return shown(client.get(key, stale=True))
        case "get_size":
            return len(client.get(key).value)
        case "put_size":
            return client.put(key, b"x" * n)
        case "why":
            try:
                client.get(key)
            except synod.SynodError as error:
                return error.message
        case "list_names":
            return [[hexed(entry.key), hexed(entry.value)] for entry in client.list(key, keys_only=True)]
        case "list_stale":
            return [hexed(entry.key) for entry in client.list(key, limit=n or None, stale=True)]
        case "follow_stale":
            for values in client.follow(key, stale=True):
                say([values.revision, {hexed(name): hexed(text) for name, text in values.items()}, values.is_stale])
        case "seat" | "try_seat":
            kept = getattr(client, op.replace("seat", "lock"))(key.decode(), ttl=n / 1000, holders=int(value))
            return kept and [kept.token, kept.seat]
        case "gets":
            return [shown(result) for result in client.get_together(key.split(b" "))]
        case "type":
            return client.get(key, at=n or None).type
        case "list_types":
            return {entry.key: entry.type for entry in client.list(key)}
        case "watch_types":
            for event in client.watch(key, prefix=True, after=n):
                say({it.key: it.type or "" for it in event.changes})
        case "follow_types":
            for values in client.follow(key):
                say(values.collections)
        case "put":
            return client.put(key, value, ttl=n / 1000 if n else None)
        case "cas":
            return client.compare_and_set(key, value, version=n)
        case "delete":
            return client.delete(key)
        case "cas_ttl":
            return client.compare_and_set(key, value, version=0, ttl=n / 1000)
        case "cas_lease":
            return client.compare_and_set(key, value, version=0, lease=kept.id)
        case "delete_prefix":
            return client.delete_prefix(key)
        case "expire":
            return client.expire(key, n / 1000)
        case "persist":
            return client.persist(key)
        case "count_keys":
            return client.count(key, at=n or None)
        case "list_limit":
            return [hexed(entry.key) for entry in client.list(key, limit=n)]
        case "list_at":
            return [hexed(entry.key) for entry in client.list(key, at=n)]
        case "burst":
            with ThreadPoolExecutor(n) as threads:
                calls = [threads.submit(client.incr, key) for _ in range(n)]
            return sum(not call.exception() for call in calls)
        case "puts":
            with ThreadPoolExecutor(n) as threads:
                calls = [threads.submit(client.put, key, value) for _ in range(n)]
            return sum(not call.exception() for call in calls)
        case "incr":
            return client.incr(key, n)
        case "count":
            return client.txn(then=[Op.incr(key), Op.append(key + b"/log", value)]).held
        case "pay":
            try:
                return client.txn(then=[Op.put(key + b"/paid", ""), Op.incr(key)]).held
            except synod.SynodError as error:
                return shown(error) | {"message": error.message}
        case "txn":
            number, none = key + b"/n", key + b"/none"
            when = [If.exists(key), If.absent(none), If.value(key, value), If.version(key, n)]
            then = [Op.incr(number, 2), Op.get(key), Op.delete(none)]
            result = client.txn([*when, If.number(number, "<", 1)], then, [Op.get(number)])
            return [result.held, *([it.found, hexed(it.value), it.number, bool(it.error)] for it in result.answers)]
        case "list":
            keys = []
            for entry in client.list(key):
                if not keys:
                    client.delete(value)
                keys.append(hexed(entry.key))
            return keys
        case "watch":
            for event in client.watch(key, prefix=bool(value), after=n):
                say([event.revision, {hexed(it.key): hexed(it.value) for it in event.changes}])
        case "watch_initial":
            for event in client.watch(key, prefix=True, initial=True, after=n or None):
                say([event.revision, {hexed(it.key): hexed(it.value) for it in event.changes}, event.is_initial])
        case "watch_many":
            for _ in range(n):
                start_watch(client, key, int(value))
        case "stalled_watch":
            in_background(note_events, client.watch(key, prefix=True, after=n), True)
        case "resume":
            resumed.set()
        case "wait_many":
            for _ in range(int(value)):
                start_waiter(client, key.decode(), n / 1000)
        case "seen":
            return len(seen)
        case "follow" | "slow_follow":
            for values in client.follow(key):
                say([values.revision, {hexed(name): hexed(text) for name, text in values.items()}])
                time.sleep(n / 1000)
        case "cancel_watch":
            threading.Timer(n / 1000, client.close).start()
            return list(client.watch(key)) == []
        case "cancel_lock":
            try:
                client.lock(key.decode(), wait=n / 1000)
            except synod.LockHeldError:
                return True
        case "lease":
            kept = client.lease(n / 1000, prefix=key.decode())
        case "attach":
            return client.put(key, value, lease=kept.id)
        case "lock" | "try_lock":
            kept = getattr(client, op)(key.decode(), ttl=n / 1000, holder=value.decode())
            return kept and kept.token
        case "lock_many":
            names = [f"{key.decode()}/{number}" for number in range(int(value))]
            with ThreadPoolExecutor(20) as threads:
                many[:] = threads.map(lambda name: client.lock(name, ttl=n / 1000), names)
            return len(many)
        case "lease_many":
            prefixes = [f"{key.decode()}/{number}/" for number in range(int(value))]
            with ThreadPoolExecutor(20) as threads:
                many[:] = threads.map(lambda prefix: client.lease(n / 1000, prefix=prefix), prefixes)
            return len(many)
        case "lost":
            return [number for number, lock in enumerate(many) if not lock.held]
        case "release_many":
            with ThreadPoolExecutor(len(many)) as threads:
                return len(list(threads.map(release, many)))
        case "locked":
            with client.lock(key.decode(), ttl=n / 1000):
                client.delete(value)
            return True
        case "holder":
            holder = client.lock_holder(key.decode())
            return holder and [holder.name, holder.token]
        case "hold":
            return not kept.wait_lost(n / 1000)
        case "fenced":
            return client.txn([kept.fence], [Op.incr(key)]).held
        case "release":
            release(kept)
            return kept.held
        case "fork":
            child = os.fork()
            own, step = (key, 1) if child else (value, -1)
            is_exact = all(client.incr(own, step) == step * count for count in range(1, n + 1))
            if not child:
                os._exit(not is_exact)
            return is_exact and os.waitpid(child, 0)[1] == 0


KINDS = {
    synod.UnknownOutcomeError: "unknown",
    synod.UnavailableError: "unavailable",
    synod.CompactedError: "compacted",
    synod.NotDoneError: "not_done",
    synod.LockLostError: "lock_lost",
}


def serve(client):
    for line in sys.stdin:
        op, key, value, n = line.split(" ")
        try:
            say(run(client, op, bytes.fromhex(key), bytes.fromhex(value), int(n)))
        except synod.SynodError as error:
            say(shown(error))


if __name__ == "__main__":
    serve(synod.Client(timeout=int(sys.argv[1]) / 1000))
