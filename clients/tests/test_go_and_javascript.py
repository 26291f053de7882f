"""The tests that are written in Go and JavaScript, and the ways to load the JavaScript library."""

import os
from pathlib import Path

from harness import ROOT, run

TOOLS = Path(os.environ.get("CLIENT_TOOLS") or ROOT / "target/client-tools").resolve()


def test_go():
    run("go", "test", "-vet=off", "-count=1", "-timeout=3m", cwd=ROOT / "clients/go")


def test_javascript():
    run("node", ROOT / "clients/tests/javascript/library.test.mjs")


def test_commonjs_under_jest(cluster, tmp_path):
    (tmp_path / "package.json").write_text("{}")
    offline = ["--offline", "--no-audit", "--no-fund", "--cache", tmp_path / "cache"]
    run("npm", "install", *offline, ROOT / "clients/javascript", cwd=tmp_path)
    (tmp_path / "app.test.js").write_text("""
        const { Client } = require('synod-client');
        test('a write under a lock', async () => {
          const client = new Client(process.env.SYNOD_URLS.split(','));
          await client.withLock('jest', { strict: true }, () => client.put('jest', new TextEncoder().encode('blue')));
          const copies = client.follow('jest', { signal: new AbortController().signal });
          expect((await copies.next()).value.values).toEqual(new Map([['jest', 'blue']]));
          await copies.return();
        }, 60_000);
    """)
    jest = [TOOLS / "node_modules/.bin/jest", "--no-watchman", "--cacheDirectory", tmp_path / "cache"]
    run(*jest, cwd=tmp_path, SYNOD_URLS=cluster.urls())
    same = "import('synod-client').then((it) => assert.equal(it.SynodError, require('synod-client').SynodError))"
    run("node", "-e", same, cwd=tmp_path)


def test_recipe_module_sends_any_key_or_value(cluster):
    script = """
        import assert from 'node:assert/strict';
        import { send } from './synod.mjs';
        const values = { 'a b': false, 'grün💀': 0, 'a%2Bb': '', '"<>"': null, none: undefined };
        for (const [key, value] of Object.entries(values)) await send('PUT', `/v1/keys/sent/${key}`, value);
        await assert.rejects(send('GET', '/v1/keys/absent', null), ({ message }) => JSON.parse(message).revision > 0);
        for (const totalMs of [20_000, 20_000, 600_000]) {
          await send('POST', '/v1/txn', { then: [{ op: 'incr', key: 'sent/n' }] }, { totalMs });
        }
    """
    run("node", "--input-type=module", "-e", script, cwd=ROOT / "examples/recipes", SYNOD_URLS=cluster.urls())
    stored = {"a b": "false", "grün💀": "0", "a+b": '""', '"<>"': "null", "none": "", "n": "3"}
    assert cluster.read("sent/") == {f"sent/{key}": value for key, value in stored.items()}
