"""Python's rule for retries, against the table for all languages."""

import json

import pytest
import synod
from harness import ROOT
from synod._retry import Result, State, Step, next_step

CASES = json.loads((ROOT / "clients/tests/retries.json").read_text())["cases"]
KINDS = {
    "unknown": synod.UnknownOutcomeError,
    "unavailable": synod.UnavailableError,
    "compacted": synod.CompactedError,
    "not_done": synod.NotDoneError,
}


def result_of(kind: str, code: str, end: str = "", silence_ms: str = "0") -> Result:
    error = KINDS[kind](code, "")
    return Result(error, end == "closing", end == "late", end == "cancelled", int(silence_ms) / 1000)


def described(step: Step) -> str:
    parts = [
        step.leaves and "leave",
        step.pause and f"pause {step.pause * 1000:.0f}",
        step.state.patience() > 1 and f"patience {step.state.patience()}",
        "stop" if step.is_final else f"{'settle' if step.state.settles else 'send'} to {step.state.node}",
    ]
    return ", ".join(filter(None, parts))


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_rule(case: dict) -> None:
    state = State(case["nodes"], 0, case["call"] == "write")
    for result, expected in case["steps"]:
        step = next_step(state, result_of(*result.split()))
        assert described(step) == expected
        state = step.state
    kind, code = case["verdict"].split()
    assert (type(state.verdict()), state.verdict().code) == (KINDS[kind], code)
