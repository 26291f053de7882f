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
  const error = new KINDS[kind](code, '');
  const isLate = end === 'late';
  const isClosing = end === 'closing';
  return { error, isLate, isClosing, isCancelled: end === 'cancelled', silenceMs: Number(silenceMs) };
}

function described({ state, leaves, pauseMs, isFinal }) {
  const parts = [
    leaves && 'leave',
    pauseMs && `pause ${pauseMs}`,
    patience(state) > 1 && `patience ${patience(state)}`,
    isFinal ? 'stop' : `${state.settles ? 'settle' : 'send'} to ${state.node}`,
  ];
  return parts.filter(Boolean).join(', ');
}

for (const row of cases) {
  test(row.name, () => {
    let state = firstState(row.nodes, 0, row.call === 'write');
    for (const [result, expected] of row.steps) {
      const step = nextStep(state, resultOf(...result.split(' ')));
      assert.equal(described(step), expected);
      state = step.state;
    }
    const [kind, code] = row.verdict.split(' ');
    assert.deepEqual([verdict(state).constructor, verdict(state).code], [KINDS[kind], code]);
  });
}
