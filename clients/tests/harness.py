"""Real nodes, links to them that can fail, and processes that call the libraries."""

import contextlib
import http.client
import json
import os
import queue
import random
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BUILT = Path(os.environ.get("BUILT") or ROOT / "target/debug").resolve()
LANGUAGES = ["python", "go", "javascript"]
CLIENTS = [*LANGUAGES, "asyncio"]
# Only a test that fails waits for so long.
PATIENCE = 60
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("SYNOD_", "PYTHONPATH"))}


def run(*command, cwd=None, **variables):
    env = ENVIRONMENT | variables
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_for(what, condition):
    until = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < until, f"timed out: {what}"
        time.sleep(0.05)
    return result


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def language_of(client):
    return "python" if client == "asyncio" else client


def build(language, directory, bug=None):
    """Copies a library and its driver, with `bug` planted, and returns the command that runs the driver."""
    library = directory / ("node_modules/synod-client" if language == "javascript" else "library")
    shutil.copytree(ROOT / "clients" / language_of(language), library)
    if bug:
        file, right, wrong = bug
        source = (library / file).read_text()
        assert source.count(right) == 1, f"the place for a bug has changed in {file}: {right}"
        (library / file).write_text(source.replace(right, wrong))
    return build_driver(language, directory, library)


def build_driver(language, directory, library):
    drivers = ROOT / "clients/tests/drivers"
    if language == "python":
        return [sys.executable, shutil.copy(drivers / "driver.py", library / "src")]
    if language == "asyncio":
        shutil.copy(drivers / "driver.py", library / "src")
        return [sys.executable, shutil.copy(drivers / "asyncio_driver.py", library / "src")]
    if language == "javascript":
        return ["node", shutil.copy(drivers / "driver.mjs", directory)]
    shutil.copytree(drivers / "go", directory / "driver")
    run("go", "mod", "edit", "-replace", f"synod.invalid/synod={library}", cwd=directory / "driver")
    run("go", "build", "-buildvcs=false", cwd=directory / "driver")
    return [directory / "driver/driver"]


def own_host():
    """A random loopback address, so that no client of another test reaches a server that has reused its port."""
    return ".".join(["127", *(str(random.randrange(2, 255)) for _ in range(3))])


class Cluster(contextlib.ExitStack):
    """Nodes 0, 1, … on a loopback address of their own, so that nobody else takes the port of a killed node."""

    def __init__(self, directory, size=3):
        super().__init__()
        self.directory, self.nodes, self.flags, self.processes = directory, range(size), [], {}
        self.host = own_host()
        with contextlib.ExitStack() as probes:
            ports = [probes.enter_context(socket.create_server((self.host, 0))) for _ in range(3 * size)]
            self.peer, self.api, self.debug = ([it.getsockname()[1] for it in ports[kind::3]] for kind in range(3))
        self.members = ",".join(f"{node + 1}={self.host}:{self.peer[node]}" for node in self.nodes)
        self.endpoints = ",".join(f"{self.host}:{port}" for port in self.peer)
        self.callback(lambda: [self.kill(node) for node in list(self.processes)])

    def urls(self, first=0, scheme="http"):
        return ",".join(f"{scheme}://{self.host}:{port}" for port in self.api[first:] + self.api[:first])

    def id(self):
        return run(BUILT / "synod", "status", SYNOD_ENDPOINTS=self.endpoints).split("cluster id: ")[1][:16]

    def start(self, node):
        command = [BUILT / "synodd", "--id", str(node + 1), "--cluster", self.members, "--data-dir", str(node)]
        command += ["--api-listen", f"{self.host}:{self.api[node]}", "--segment-bytes", "8MiB"]
        command += ["--debug-listen", f"{self.host}:{self.debug[node]}", "--election-timeout", "500ms"]
        command += ["--allow-faults", "--exit-with-parent", *self.flags]
        with open(self.directory / f"{node}.log", "a") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log}
            self.processes[node] = subprocess.Popen(command, cwd=self.directory, env=ENVIRONMENT, **pipes)

    def start_all(self):
        for node in self.nodes:
            self.start(node)
        self.wait_until_whole()

    def kill(self, node):
        with self.processes.pop(node) as process:
            process.kill()

    def pause(self, node):
        self.processes[node].send_signal(signal.SIGSTOP)

    def resume(self, node):
        self.processes[node].send_signal(signal.SIGCONT)

    def ask(self, node, line):
        with socket.create_connection((self.host, self.debug[node]), PATIENCE) as connection:
            connection.sendall(line.encode() + b"\n")
            with connection.makefile() as lines:
                reply = lines.readline()
        assert not reply.startswith("ERR"), reply
        return reply

    def secure(self):
        """Gives the first node TLS, and the users admin and shop. The latter's secret is in the file `secret`."""
        run(BUILT / "synod", "certs", "init", "certs", "--nodes", self.members, cwd=self.directory)
        add = [BUILT / "synod", "user", "add", "--users", self.directory / "users"]
        run(*add, "admin", "admin", "--no-secret")
        (self.directory / "secret").write_text(run(*add, "shop", "write=shop/", "write=lock/shop/"))
        self.flags = ["--users", "users", "--tls-ca", "certs/node-1/ca.crt"]
        self.flags += ["--tls-cert", "certs/node-1/tls.crt", "--tls-key", "certs/node-1/tls.key"]

    def wait_until_whole(self):
        """Waits until every node votes and follows one leader, and returns that."""

        def leader():
            with contextlib.suppress(OSError):
                states = [json.loads(self.ask(node, "json status")) for node in self.nodes]
                is_new = all(it["protocol_version"] == it["protocol_version_max"] for it in states)
                if is_new and all(it["voter"] and it["has_quorum"] for it in states):
                    return all(it["leader"] == states[0]["leader"] for it in states) and states[0]["leader"]

        return wait_for("the cluster is whole", leader) - 1

    def request(self, node, path, body=None, timeout=PATIENCE):
        """The JSON of a successful response, or None. It does not use the libraries."""
        connection = http.client.HTTPConnection(self.host, self.api[node], timeout=timeout)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            headers = {"Content-Type": "application/json"}
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None

    def write(self, *actions):
        return wait_for("a write succeeds", lambda: self.request(0, "/v1/txn", {"then": actions}))["revision"]

    def read(self, prefix):
        page = wait_for("a read succeeds", lambda: self.request(0, f"/v1/keys?prefix={prefix}"))
        assert "next" not in page
        return {entry["key"]: entry["value"] for entry in page["entries"]}


class Link(contextlib.ExitStack):
    """A TCP proxy between some clients and all nodes."""

    def __init__(self, cluster, first=0, host=None):
        super().__init__()
        host = host or cluster.host
        self.is_cut = False
        self.ignores_new_connections = False
        self.replies_to_lose = 0
        self.status_to_lose = 200
        self.cuts_after_loss = False
        self.loses_calls = False  # the next call is dropped, and its connection closes
        self.accepted = []  # the address of each connection's node
        self._sockets = set()
        urls = []
        for port in cluster.api[first:] + cluster.api[:first]:
            listener = self.enter_context(socket.create_server((host, 0)))
            self.callback(listener.shutdown, socket.SHUT_RDWR)
            in_background(self._accept, listener, (cluster.host, port))
            urls.append(f"http://{host}:{listener.getsockname()[1]}")
        self.urls = ",".join(urls)
        self.callback(self.cut)

    def open_connections(self):
        return len(self._sockets)

    def cut(self):
        self.is_cut = True
        self._end(*self._sockets.copy())

    def _end(self, *sockets):
        for each in sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener, address):
        with contextlib.suppress(OSError):
            while True:
                in_background(self._serve, listener.accept()[0], address)

    def _serve(self, client, address):
        self.accepted.append(address)
        with client, contextlib.suppress(OSError):
            if self.is_cut:
                return
            while self.ignores_new_connections:
                if not client.recv(1 << 16):
                    return
            with socket.create_connection(address) as node:
                self._sockets.add(client)
                replies = in_background(self._copy, node, client, True)
                self._copy(client, node, False)
                replies.join()
                self._sockets.remove(client)

    def _copy(self, source, target, is_reply):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(1 << 16)) and not self.is_cut:
                if is_reply and self.replies_to_lose and status_of(data) == self.status_to_lose:
                    self.is_cut = self.cuts_after_loss
                    self.replies_to_lose -= 1
                    break
                if not is_reply and self.loses_calls and data[8:9] == b"\x32":
                    self.loses_calls = False
                    break
                target.sendall(data)
        self._end(source, target)


class FarLink(Link):
    """A long and thin link, which all connections share."""

    def __init__(self, cluster, round_trip, bits_per_second):
        self.round_trip, self.bits_per_second = round_trip, bits_per_second
        self.carried = {False: 0, True: 0}  # the bytes of the requests, and of the replies
        self._free_at = {False: 0, True: 0}
        self._mutex = threading.Lock()
        super().__init__(cluster)

    def _serve(self, client, address):
        time.sleep(self.round_trip)  # the handshake of TCP
        if not has_ended(client):
            super()._serve(client, address)
        client.close()

    def _copy(self, source, target, is_reply):
        packets = queue.SimpleQueue()
        delivery = in_background(self._deliver, packets, target)
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 14):
                with self._mutex:
                    begins = max(time.monotonic(), self._free_at[is_reply])
                    ends = self._free_at[is_reply] = begins + 8 * len(data) / self.bits_per_second
                    self.carried[is_reply] += len(data)
                packets.put((ends + self.round_trip / 2, data))
                time.sleep(max(0, begins - time.monotonic()))
        packets.put(None)
        delivery.join()
        self._end(source, target)

    def _deliver(self, packets, target):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, data in iter(packets.get, None):
                time.sleep(max(0, due - time.monotonic()))
                target.sendall(data)


def status_of(data):
    """The status of the ANSWER frame with which these bytes of a channel begin, or None."""
    return int.from_bytes(data[20:22]) if data[8:9] == b"\x33" else None


def has_ended(connection):
    """Whether the other side has closed the connection. What it has sent before that may still be unread."""
    poll = select.poll()
    poll.register(connection, getattr(select, "POLLRDHUP", select.POLLHUP))
    return bool(poll.poll(0))


class Driver:
    """A process that calls a library. Its argument is the client's timeout, and the environment has the rest.

    Each line of its input is `OP KEY VALUE NUMBER`, with the key and the value in hex. It answers with one line of
    JSON, which is `{"error": KIND, "code": CODE}` for a failure. `watch` and `follow` print a line for each item.
    """

    def __init__(self, command, urls, timeout_ms=20_000, **variables):
        self.lines = queue.Queue()
        env = ENVIRONMENT | {"SYNOD_URLS": urls} | {name: str(value) for name, value in variables.items()}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.process = subprocess.Popen([*command, str(timeout_ms)], env=env, text=True, **pipes)
        self._reader = in_background(self._read)

    def _read(self):
        for line in self.process.stdout:
            self.lines.put(json.loads(line) if line.endswith("\n") else None)
        self.errors = self.process.stderr.read()
        self.process.wait()
        self.lines.put({"error": "exited", "code": self.errors})

    def send(self, op, key="", value="", number=0):
        with contextlib.suppress(BrokenPipeError):  # the reply tells why it has exited
            print(op, hexed(key), hexed(value), number, file=self.process.stdin, flush=True)

    def receive(self, timeout=PATIENCE):
        return self.lines.get(timeout=timeout)

    def __call__(self, *command):
        self.send(*command)
        return self.receive()

    def connections(self):
        """The number of the process's TCP connections."""
        owned = {os.path.realpath(fd).rpartition("/")[2] for fd in Path(f"/proc/{self.process.pid}/fd").iterdir()}
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        return sum(f"socket:[{row[9]}]" in owned for row in rows)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        has_run = self.process.poll() is None
        self.process.kill()
        self._reader.join()
        with contextlib.suppress(BrokenPipeError), self.process:
            assert not (has_run and self.errors), f"a library must not print: {self.errors}"


def failure(kind, code):
    return {"error": kind, "code": code}


def hexed(text):
    return (text.encode() if isinstance(text, str) else text).hex()


def unhexed(pairs):
    return {bytes.fromhex(key).decode(): value and bytes.fromhex(value).decode() for key, value in pairs.items()}
