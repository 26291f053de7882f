"""The tests that are written in Go and JavaScript."""

from harness import ROOT, Link, run


def test_go():
    run("go", "test", "-tags=table", "-vet=off", "-count=1", "-timeout=3m", cwd=ROOT / "clients/go")


def test_javascript():
    run("node", ROOT / "clients/tests/javascript/library.test.mjs")
    run("node", ROOT / "clients/tests/javascript/retries.test.mjs")


def test_recipe_module_sends_any_key_or_value(cluster):
    script = """
        import assert from 'node:assert/strict';
        import { send } from './synod.mjs';
        const values = { 'a b': false, 'grün💀': 0, 'a%2Bb': '', '"<>"': null, none: undefined, date: new Date(0) };
        for (const [key, value] of Object.entries(values)) await send('PUT', `/v1/keys/sent/${key}`, value);
        await assert.rejects(send('GET', '/v1/keys/absent', null), ({ message }) => JSON.parse(message).revision > 0);
        for (const totalMs of [20_000, 20_000, 600_000]) {
          await send('POST', '/v1/txn', { then: [{ op: 'incr', key: 'sent/n' }] }, { totalMs });
        }
    """
    run("node", "--input-type=module", "-e", script, cwd=ROOT / "examples/recipes", SYNOD_URLS=cluster.urls())
    stored = {"a b": "false", "grün💀": "0", "a+b": '""', '"<>"': "null", "none": "", "n": "3"}
    stored["date"] = '"1970-01-01T00:00:00.000Z"'
    assert cluster.read("sent/") == {f"sent/{key}": value for key, value in stored.items()}


def test_recipe_module_repeats_a_lost_write_once(cluster):
    script = """
        import { txn } from './synod.mjs';
        await txn([], [{ op: 'incr', key: 'repeated' }]);
    """
    with Link(cluster) as cut, Link(cluster) as link:
        cut.cut()
        link.status_to_lose = None  # that of any response in HTTP
        link.replies_to_lose = 1
        urls = f"{cut.urls},{link.urls}"
        run("node", "--input-type=module", "-e", script, cwd=ROOT / "examples/recipes", SYNOD_URLS=urls)
    assert (link.replies_to_lose, cluster.read("repeated")) == (0, {"repeated": "1"})
