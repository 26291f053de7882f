"""All four clients count, watch, follow and lock in one cluster, while its nodes and their links fail.

Copies of each library with a planted bug run beside them. The same checks must pass the libraries and fail the copies.
"""

import contextlib
import itertools
import os
import random
import signal
import subprocess
import threading
import time

from harness import (
    BUILT,
    CLIENTS,
    ENVIRONMENT,
    Cluster,
    Driver,
    Link,
    build,
    in_background,
    language_of,
    unhexed,
    wait_for,
)

OUTAGE_SECONDS = 30
TTL_MS = 5000
# For each role, its bugs: what the check must say, and for each language a file, its right code and the wrong code.
BUGS = {
    ("Counter", "ran twice"): {  # a new name for each retry
        "python": ("src/synod/_transport.py", "if writer and not state.may_have_run:", "if writer:"),
        "go": ("transport.go", "case state.mayHaveRun:", "case false:"),
        "javascript": ("src/transport.js", "if (name && !state.mayHaveRun)", "if (name)"),
    },
    ("Counter", "ran although it was not done"): {  # a lost reply is forgotten
        "python": ("src/synod/_retry.py", "may_have_run=state.is_write", "may_have_run=False"),
        "go": ("retry.go", "s.mayHaveRun = s.isWrite", "s.mayHaveRun = false"),
        "javascript": ("src/retry.js", "mayHaveRun: state.isWrite", "mayHaveRun: false"),
    },
    ("Watcher", "gap or duplicate"): {  # a watch resumes where it began
        "python": ("src/synod/_watch.py", "str(self._after)", "str(vars(self).setdefault('began', self._after))"),
        "go": ("watch.go", "w.moveTo(event.Revision)", ""),
        "javascript": ("src/watch.js", "position.after = event.revision;", ""),
    },
    ("Follower", "differs from the store"): {  # a reload keeps the old keys
        "python": ("src/synod/_watch.py", "self._values.clear()", "pass"),
        "go": ("follow.go", "clear(m.state.Values)", ""),
        "javascript": ("src/follow.js", "this.#values.clear()", ""),
    },
    ("CutOffHolder", "overlap"): {  # the signal comes after the lock has expired
        "python": ("src/synod/_lease.py", "LOST_AFTER = 0.7", "LOST_AFTER = 100"),
        "go": ("lease.go", "lostAfter  = 70", "lostAfter = 10000"),
        "javascript": ("src/renewals.js", "const LOST_AFTER = 0.7", "const LOST_AFTER = 100"),
    },
}


class Role:
    """One process with one task. `check` returns what it has done wrong."""

    def __init__(self, scene, name, command):
        self.scene, self.name, self.steps, self.faults = scene, name, 0, set()
        self.link = scene.enter_context(Link(scene.cluster, scene.first))
        self.driver = scene.enter_context(Driver(command, self.link.urls, timeout_ms=4000))
        self.thread = in_background(self.work)

    def call(self, *command):
        self.driver.send(*command)
        return self.driver.receive(timeout=None)

    def items(self, *command):
        self.driver.send(*command)
        while isinstance(item := self.driver.receive(timeout=None), list):
            yield unhexed(item[1])
            self.steps += 1
        self.ending = item


class Counter(Role):
    """Each write increments a counter, and appends its own number to a log."""

    def work(self):
        self.outcomes = {}
        for number in itertools.count():
            reply = self.call("count", f"count/{self.name}", f"{number} ")
            self.outcomes[number] = "done" if reply is True else reply["error"]
            self.steps += reply is True
            if self.scene.is_over.wait(0.2):
                return

    def check(self):
        keys = self.scene.cluster.read(f"count/{self.name}")
        log = [int(word) for word in keys[f"count/{self.name}/log"].split()]
        assert int(keys[f"count/{self.name}"]) == len(log)
        for number, outcome in self.outcomes.items():
            runs = log.count(number)
            if runs > 1:
                self.faults.add("ran twice")
            if outcome == "done" and runs == 0:
                self.faults.add("was lost")
            elif outcome == "unavailable" and runs > 0:
                self.faults.add("ran although it was not done")
            elif outcome not in ("done", "unknown", "unavailable"):
                self.faults.add(outcome)


class Watcher(Role):
    last, ending = 0, None

    def work(self):
        for changes in self.items("watch", "data/", "prefix", self.scene.revision):
            if int(changes["data/a"]) != self.last + 1 or changes["data/a"] != changes["data/b"]:
                self.faults.add("gap or duplicate")
            self.last = int(changes["data/a"])

    def check(self):
        wait_for(f"{self.name} learns that it has missed changes", lambda: self.ending)
        assert self.ending["error"] == "compacted", self.name


class Follower(Role):
    last, values = 0, None

    def work(self):
        for values in self.items("follow", "data/"):
            if values["data/a"] != values["data/b"] or int(values["data/a"]) < self.last:
                self.faults.add("is not one revision after another")
            self.last, self.values = int(values["data/a"]), values

    def check(self):
        store = self.scene.cluster.read("data/")
        wait_for(f"{self.name} has the last change", lambda: self.last == int(store["data/a"]))
        if self.values != store:
            self.faults.add("differs from the store")


class Contender(Role):
    """Notes its token in a file when it gets the lock, and again when it stops relying on it."""

    def work(self):
        while not self.scene.is_over.is_set():
            token = self.call("lock", "shared", self.name, TTL_MS)
            if not isinstance(token, int):
                self.faults.add(f"stopped waiting: {token}")
                return
            self.scene.note(token)
            self.call("hold", "", "", 200)
            self.scene.note(token)
            self.call("release")
            self.steps += 1

    def check(self):
        tokens = [int(line) for line in self.scene.tokens.read_text().split()]
        if tokens != sorted(tokens):
            self.faults.add("overlap")


class CutOffHolder(Role):
    """Takes a lock, and is cut off. It must have its signal before `synod lock` gets the lock."""

    def work(self):
        pass

    def lose_the_lock(self):
        assert isinstance(self.call("lock", self.name, "", TTL_MS), int)
        self.link.cut()
        self.driver.send("hold", "", "", 600_000)
        self.scene.synod_lock(self.name, "true").wait()
        if self.driver.lines.empty():
            self.faults.add("overlap")
        else:
            assert self.driver.receive() is False
        self.steps += 1

    def check(self):
        assert self.steps == 1, self.name


class Scene(contextlib.ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory, self.tokens, self.is_over = directory, directory / "tokens", threading.Event()
        self.roles, self.planted, self.commands = [], {}, []

    def begin(self, seed):
        cast = []
        for language in CLIENTS:
            command = build(language, self.directory / language)
            cast += [(role, language, command, None) for role in (Counter, Watcher, Follower, Contender, CutOffHolder)]
            for number, ((role, fault), bugs) in enumerate(BUGS.items()):
                name = f"bug{number}-{language}"
                faulty = build(language, self.directory / name, bugs[language_of(language)])
                cast.append((globals()[role], name, faulty, fault))
        self.cluster = self.enter_context(Cluster(self.directory))
        self.cluster.start_all()
        self.first = self.cluster.wait_until_whole()
        self.revision = self.cluster.write(*({"op": "put", "key": f"data/{key}", "value": "0"} for key in "abx"))
        for role, name, command, fault in cast:
            self.roles.append(role(self, f"{role.__name__}-{name}", command))
            if fault:
                self.planted[self.roles[-1].name] = {fault}
        self.callback(self.end_commands)
        self.threads = [in_background(self.change_data, random.Random(seed)), in_background(self.contend_in_shell)]

    def of(self, *kinds):
        return [role for role in self.roles if isinstance(role, kinds)]

    def note(self, token):
        with self.tokens.open("a") as file:
            file.write(f"{token}\n")

    def synod_lock(self, name, script):
        command = [BUILT / "synod", "lock", name, "--ttl", f"{TTL_MS}ms", "--wait", "forever", "--", "sh", "-c", script]
        env = ENVIRONMENT | {"SYNOD_ENDPOINTS": self.cluster.endpoints}
        self.commands.append(subprocess.Popen(command, cwd=self.directory, env=env, stderr=subprocess.DEVNULL))
        return self.commands[-1]

    def end_commands(self):
        self.is_over.set()
        for command in self.commands:
            command.send_signal(signal.SIGKILL)
            command.wait()

    def contend_in_shell(self):
        while not self.is_over.wait(0.2):
            self.synod_lock("shared", "echo $SYNOD_TOKEN >>tokens; sleep 0.2; echo $SYNOD_TOKEN >>tokens").wait()

    def change_data(self, chance):
        while not self.is_over.wait(0.1):
            key = f"data/key{chance.randrange(8)}"
            change = chance.choice([{"op": "delete", "key": key}, {"op": "put", "key": key, "value": key}])
            actions = [{"op": "incr", "key": "data/a"}, {"op": "incr", "key": "data/b"}, change]
            self.cluster.request(chance.choice(self.cluster.nodes), "/v1/txn", {"then": actions}, timeout=0.5)

    def wait_for_progress(self, when):
        """Waits until every process that runs all the time has made two more steps."""
        roles = self.of(Counter, Watcher, Follower, Contender)
        for role, steps in [(role, role.steps) for role in roles]:
            wait_for(f"{role.name} goes on {when}", lambda role=role, steps=steps: role.steps > steps + 1)


def fail_nodes(scene):
    cluster = scene.cluster
    cluster.pause(scene.first)  # all began with this node
    scene.wait_for_progress("while the leader is paused")
    cluster.resume(scene.first)

    cluster.kill(leader := cluster.wait_until_whole())
    scene.wait_for_progress("while the leader is dead")
    cluster.start(leader)

    cluster.ask(leader := cluster.wait_until_whole(), "fault isolate 5m")
    scene.wait_for_progress("while the leader is cut off")
    cluster.ask(leader, "fault clear")

    leader = cluster.wait_until_whole()
    dead, paused = (node for node in cluster.nodes if node != leader)
    cluster.ask(leader, "fault isolate 5m")
    cluster.kill(dead)
    cluster.pause(paused)
    time.sleep(OUTAGE_SECONDS)
    cluster.ask(leader, "fault clear")
    cluster.start(dead)
    cluster.resume(paused)
    scene.wait_for_progress("after the outage")


def fail_links(scene):
    holders = [in_background(role.lose_the_lock) for role in scene.of(CutOffHolder)]
    counters = scene.of(Counter)
    for role in counters:
        role.link.replies_to_lose = 3
    wait_for("replies are lost", lambda: not any(role.link.replies_to_lose for role in counters))
    for role in counters:
        role.link.cuts_after_loss, role.link.replies_to_lose = True, 1
    wait_for("the links are cut", lambda: all(role.link.is_cut for role in counters))
    for role, ended in [(role, len(role.outcomes)) for role in counters]:
        wait_for(f"{role.name} gives up", lambda role=role, ended=ended: len(role.outcomes) > ended)
    for role in counters:
        role.link.is_cut = False
    wait_for("the locks are lost", lambda: not any(thread.is_alive() for thread in holders))


def compact_unseen(scene):
    """Once the readers have everything, changes keys behind their backs, and pushes that out of the history."""
    readers = scene.of(Watcher, Follower)
    wait_for(
        "the readers catch up", lambda: {str(it.last) for it in readers} == {scene.cluster.read("data/")["data/a"]}
    )
    for role in readers:
        role.link.cut()
    increments = ({"op": "incr", "key": key} for key in ("data/a", "data/b"))
    scene.cluster.write({"op": "delete", "key": "data/x"}, *increments)
    for _ in range(40):
        revision = scene.cluster.write({"op": "put", "key": "large", "value": "x" * 1_000_000})
    for node in scene.cluster.nodes:
        wait_for(
            "a node has applied it", lambda node=node: scene.cluster.request(node, f"/v1/keys/data/a?at={revision}")
        )
    for role in readers:
        role.link.is_cut = False


def test_the_libraries_pass_and_the_planted_bugs_fail(tmp_path):
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}; the nodes' logs are in {tmp_path}")
    with Scene(tmp_path) as scene:
        scene.begin(seed)
        scene.wait_for_progress("at the start")
        fail_links(scene)
        fail_nodes(scene)
        scene.is_over.set()
        threads = scene.threads + [role.thread for role in scene.of(Counter, Contender)]
        wait_for("the writers end", lambda: not any(thread.is_alive() for thread in threads))
        assert any(command.returncode == 0 and "shared" in command.args for command in scene.commands)
        compact_unseen(scene)
        for role in scene.roles:
            role.check()
            # A library that forgets a lost reply also gives its retry a new name.
            if scene.planted.get(role.name) == {"ran although it was not done"}:
                role.faults.discard("ran twice")
        assert {role.name: role.faults for role in scene.roles if role.faults} == scene.planted
