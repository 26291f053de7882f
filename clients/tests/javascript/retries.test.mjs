// JavaScript's rule for retries, against the table for all languages.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import * as synod from '../../javascript/src/index.js';
import { firstState, nextStep, patience, verdict } from '../../javascript/src/retry.js';

const { cases } = JSON.parse(readFileSync(new URL('../retries.json', import.meta.url), 'utf8'));
const KINDS = {
  unknown: synod.UnknownOutcomeError,
  unavailable: synod.UnavailableError,
  compacted: synod.CompactedError,
  not_done: synod.NotDoneError,
};

function resultOf(kind, code, end, silenceMs = 0) {
  if (kind === 'fetched') return { hasTicket: code === 'ticket' };
  const error = new KINDS[kind](code, '');
  return { error, isLate: end === 'late', isCancelled: end === 'cancelled', silenceMs: Number(silenceMs) };
}

function described({ state, leaves, pauseMs, isFinal }) {
  const parts = [
    leaves && 'leave',
    pauseMs && `pause ${pauseMs}`,
    patience(state) > 1 && `patience ${patience(state)}`,
    isFinal ? 'stop' : `${state.form} to ${state.node}`,
  ];
  return parts.filter(Boolean).join(', ');
}

for (const row of cases) {
  test(row.name, () => {
    const [form, call] = row.call.split(' ');
    const isWrite = call === 'write';
    let state = firstState({ nodes: row.nodes, node: 0, isWrite, form, mayFetch: isWrite });
    for (const [result, expected] of row.steps) {
      const step = nextStep(state, resultOf(...result.split(' ')));
      assert.equal(described(step), expected);
      state = step.state;
    }
    const [kind, code] = row.verdict.split(' ');
    assert.deepEqual([verdict(state).constructor, verdict(state).code], [KINDS[kind], code]);
  });
}
