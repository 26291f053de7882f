"""The packages of `make client-packages` install and work outside the checkout."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import BUILT, ENVIRONMENT, PATIENCE, ROOT, Cluster, Driver, build_driver, in_background, run, wait_for

TOOLS = Path(os.environ.get("CLIENT_TOOLS") or ROOT / "target/client-tools")
VERSION = (ROOT / "Cargo.toml").read_text().split('\nversion = "')[1].split('"')[0]
DRIVERS = ROOT / "clients/tests/drivers"
# What the later examples of the manual take from its first program.
NEW_CLIENT = {
    "python": "from synod import Client\nclient = Client()\n",
    "go": "client, err := synod.New(synod.Config{})\ncheck(err)\n",
    "js": "import { Client } from 'synod-client';\nconst client = new Client();\n",
}


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    run(ROOT / "clients/tools/package", TOOLS, out := tmp_path_factory.mktemp("packages"))
    return out


def assert_works(command, cluster, key):
    with Driver(command, cluster.urls()) as call:
        assert call("incr", key, "", 7) == 7


@pytest.mark.parametrize("source", ["wheel", "sdist", "git"])
def test_pip(source, packages, cluster, tmp_path):
    if source == "git":  # a repository with the files as they are now, committed or not
        shutil.copytree(ROOT / "clients/python", tmp_path / "synod/clients/python")
        for words in (["init"], ["add", "."], ["commit", "-m", "test", "--no-verify", "--no-gpg-sign"]):
            run("git", "-c", "user.name=test", "-c", "user.email=test@synod.invalid", *words, cwd=tmp_path / "synod")
    package = {
        "wheel": packages / f"synod_client-{VERSION}-py3-none-any.whl",
        "sdist": packages / f"synod_client-{VERSION}.tar.gz",
        "git": f"git+file://{tmp_path}/synod#subdirectory=clients/python",
    }[source]
    # The tools have the build backend, so that this needs no network.
    offline = ["--no-index", "--no-build-isolation", "--no-cache-dir"]
    run(sys.executable, "-m", "pip", "install", *offline, "--target", tmp_path / "app", package)
    assert (tmp_path / "app/synod/py.typed").exists()
    run(sys.executable, "-c", "from synod.asyncio import Client", cwd=tmp_path / "app")
    assert_works([sys.executable, "-S", shutil.copy(DRIVERS / "driver.py", tmp_path / "app")], cluster, source)


def npm_install(packages, directory):
    (directory / "package.json").write_text("{}")
    offline = ["--offline", "--no-audit", "--no-fund", "--cache", directory / "cache"]
    run("npm", "install", *offline, packages / f"synod-client-{VERSION}.tgz", cwd=directory)


def test_npm_and_typescript(packages, cluster, tmp_path):
    npm_install(packages, tmp_path)
    assert_works(["node", shutil.copy(DRIVERS / "driver.mjs", tmp_path)], cluster, "npm")
    (tmp_path / "app.mts").write_text("""
        import { Client, type Entry } from 'synod-client';
        const client = new Client({ timeoutMs: 1000 });
        export const entry: Entry | undefined = await client.get('a');
        export const token: number = await client.withLock('a', {}, async (lock) => {
          await client.txn({ if: [lock.fence], then: [{ op: 'put', key: 'a', value: 'b', ttlMs: 1 }] });
          return lock.token;
        });
        const none = undefined;
        new Client({ urls: none, secret: process.env.SECRET, timeoutMs: none });
        if (entry) await client.compareAndSet('a', 'b', entry);
        await client.put('a', 'b', { ttlMs: entry?.ttlMs, lease: none, signal: none });
        await client.txn({ if: none, then: [{ op: 'put', key: 'a', value: 'b', ttlMs: entry?.ttlMs }] });
        await client.list('a', { limit: none, at: none });
        await client.lock('a', { ttlMs: none, holder: none, signal: none });
        client.watch('a', { after: entry?.revision });
        // @ts-expect-error: a put needs a value
        await client.txn({ then: [{ op: 'put', key: 'a' }] });
    """)
    types = ["--typeRoots", TOOLS / "node_modules/@types", "--types", "node", "--skipLibCheck", "--lib", "es2022"]
    (tmp_path / "old.cts").write_text("import { Client } from 'synod-client'; export const it: Client = new Client();")
    tsc = [TOOLS / "node_modules/.bin/tsc", "--strict", "--noEmit", "--module", "node16"]
    run(*tsc, *types, "app.mts", "old.cts", cwd=tmp_path)
    (tmp_path / "old.cts").unlink()
    run(tsc[0], "--init", cwd=tmp_path)
    run(tsc[0], "--noEmit", *types, cwd=tmp_path)


def test_bundled_into_an_es_module(packages, cluster, tmp_path):
    npm_install(packages, tmp_path)
    esbuild = [TOOLS / "node_modules/.bin/esbuild", "--bundle", "--platform=node", "--format=esm"]
    run(*esbuild, shutil.copy(DRIVERS / "driver.mjs", tmp_path), "--outfile=bundle.mjs", cwd=tmp_path)
    assert_works(["node", tmp_path / "bundle.mjs"], cluster, "bundle")


def test_require_and_jest(packages, cluster, tmp_path):
    npm_install(packages, tmp_path)
    (tmp_path / "app.test.js").write_text("""
        const { Client } = require('synod-client');
        test('a write under a lock', async () => {
          const client = new Client(process.env.SYNOD_URLS.split(','));
          await client.withLock('jest', {}, () => client.put('jest', new TextEncoder().encode('blue')));
          const copies = client.follow('jest', { signal: new AbortController().signal });
          expect((await copies.next()).value.values).toEqual(new Map([['jest', 'blue']]));
          await copies.return();
        }, 60_000);
    """)
    jest = [TOOLS / "node_modules/.bin/jest", "--no-watchman", "--cacheDirectory", tmp_path / "cache"]
    run(*jest, cwd=tmp_path, SYNOD_URLS=cluster.urls())
    same = "import('synod-client').then((it) => assert.equal(it.SynodError, require('synod-client').SynodError))"
    run("node", "-e", same, cwd=tmp_path)


def test_go_with_a_replace_line(packages, cluster, tmp_path):
    run("tar", "-xf", packages / f"synod-go-{VERSION}.tar.gz", cwd=tmp_path)
    assert_works(build_driver("go", tmp_path, tmp_path / f"synod-go-{VERSION}"), cluster, "go")


def example(section: str, language: str) -> str:
    text = (ROOT / "docs/libraries.md").read_text().split(f"\n## {section}\n")[1].split("\n## ")[0]
    return text.split(f"```{language}\n")[1].split("```")[0]


@contextlib.contextmanager
def running(
    code: str, language: str, cluster: Cluster, tmp_path: Path, **variables: str
) -> Iterator[subprocess.Popen[str]]:
    if language == "python":
        command = [sys.executable, "-Bu", "-c", code]
    elif language == "js":
        (tmp_path / "package.json").write_text("{}")
        offline = ["--offline", "--no-audit", "--no-fund", "--cache", tmp_path / "cache"]
        run("npm", "install", *offline, ROOT / "clients/javascript", cwd=tmp_path)
        command = ["node", "--input-type=module", "-e", code]
    else:
        imports = "".join(f'"{name}"; ' for name in ("fmt", "log", "time") if f"{name}." in code)
        head = f'package main\nimport ("context"; {imports}"synod.invalid/synod")'
        head += "\nvar ctx = context.Background()\nfunc check(err error) { if err != nil { panic(err) } }"
        (tmp_path / "main.go").write_text(f"{head}\nfunc main() {{\n{code}}}")
        for words in (["init", "app"], ["edit", "-replace", f"synod.invalid/synod={ROOT}/clients/go"], ["tidy"]):
            run("go", "mod", *words, cwd=tmp_path, GOPROXY="off")
        run("go", "build", "-buildvcs=false", cwd=tmp_path)
        command = [tmp_path / "app"]

    env = ENVIRONMENT | {"SYNOD_URLS": cluster.urls(), "PYTHONPATH": str(ROOT / "clients/python/src")} | variables
    with subprocess.Popen(command, cwd=tmp_path, env=env, stdout=subprocess.PIPE, text=True) as program:
        try:
            yield program
        finally:
            program.kill()


def next_line(program: subprocess.Popen[str]) -> str:
    lines = []
    in_background(lambda: lines.append(program.stdout.readline())).join(PATIENCE)
    return lines[0]


@pytest.mark.parametrize("language", NEW_CLIENT)
def test_the_first_program_of_the_manual(language: str, cluster: Cluster, tmp_path: Path) -> None:
    cluster.write({"op": "delete", "key": "config/color"})
    with running(example("A first program", language), language, cluster, tmp_path) as program:
        assert "blue" in next_line(program)


@pytest.mark.parametrize("language", NEW_CLIENT)
def test_watch_of_the_manual(language: str, cluster: Cluster, tmp_path: Path) -> None:
    code = NEW_CLIENT[language] + example("Watching keys", language)
    with running(code, language, cluster, tmp_path) as program:
        assert next_line(program).startswith("jobs/1 new")
        cluster.write({"op": "delete", "key": "jobs/1"})
        assert next_line(program).split() in (["jobs/1", word] for word in ("None", "true", "undefined"))


def test_mirror_of_the_manual(cluster: Cluster, tmp_path: Path) -> None:
    code = NEW_CLIENT["python"] + example("Mirroring many keys", "python")
    with running(code, "python", cluster, tmp_path) as program:
        assert next_line(program).split() == ["0", "servers"]
        cluster.write({"op": "put", "key": "svc/mirrored", "value": ""})
        assert next_line(program).split() == ["1", "servers"]
        cluster.write({"op": "delete", "key": "svc/mirrored"})
        assert next_line(program).split() == ["0", "servers"]


@pytest.mark.parametrize("language", NEW_CLIENT)
def test_lease_of_the_manual(language: str, cluster: Cluster, tmp_path: Path) -> None:
    code = NEW_CLIENT[language] + example("Locks and leases", language)
    with running(code, language, cluster, tmp_path) as program:
        entry = wait_for("the server is registered", lambda: cluster.request(0, "/v1/keys/svc/web-1"))
        assert program.poll() is None
        cluster.write({"op": "revoke", "lease": entry["lease"]})
        assert program.wait(PATIENCE) == 0


def test_configuration_recipe_without_keys(cluster, tmp_path):
    script = (ROOT / "docs/recipes.md").read_text().split("# configure.sh\n")[1].split("```")[0]
    cluster.write({"op": "delete", "key": "config/color"})
    (file := tmp_path / "config.tsv").write_text("config/color\tblue\n")
    env = ENVIRONMENT | {"SYNOD_ENDPOINTS": cluster.endpoints, "PATH": f"{BUILT}:{os.environ['PATH']}"}
    with subprocess.Popen(["sh", "-c", script], cwd=tmp_path, env=env) as recipe:
        try:
            wait_for("the deleted setting is gone", lambda: file.read_text() == "")
        finally:
            recipe.kill()


def test_the_module_of_the_node_recipes_keeps_its_exports(cluster):
    script = """
        import assert from 'node:assert/strict';
        import { SynodError, follow, lease, lock, send, succeeds, txn } from './synod.mjs';
        await lease('old/', async (id) => {
          const { answers } = await txn([{ lease: id }], [{ op: 'put', key: 'old/a', value: '1', lease: id }]);
          assert.deepEqual(answers, [{ answer: 'done' }]);
          assert.equal(await send('GET', '/v1/keys/old/a?raw', undefined, { read: (it) => it.text() }), '1');
          for await (const keys of follow('old/')) {
            assert.deepEqual(keys, new Map([['old/a', '1']]));
            break;
          }
        });
        await assert.rejects(send('GET', '/v1/keys/old/a'), (it) => it instanceof SynodError && it.status === 404);
        const held = await lock('old', {}, async (fence) => {
          assert.equal(await lock('old', { wait: false }, () => 'twice'), undefined);
          return (await txn([fence], [])).held;
        });
        assert.deepEqual([held, await succeeds(['true']), await succeeds(['false'])], [true, true, false]);
    """
    run("node", "--input-type=module", "-e", script, cwd=ROOT / "examples/recipes", SYNOD_URLS=cluster.urls())
