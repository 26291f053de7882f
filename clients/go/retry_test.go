//go:build table

package synod

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// The table for all languages is outside this module, so this test needs the repository and the build tag.

var kinds = map[string]error{
	"unknown": ErrUnknownOutcome, "unavailable": ErrUnavailable, "compacted": ErrCompacted, "not_done": ErrNotDone,
}

func resultOf(text string) attemptResult {
	var kind, code, end string
	var silenceMs int
	fmt.Sscan(text, &kind, &code, &end, &silenceMs)
	return attemptResult{
		err:        newError(kinds[kind], code, ""),
		isClosing:  end == "closing",
		isLate:     end == "late",
		isCanceled: end == "cancelled",
		silence:    time.Duration(silenceMs) * time.Millisecond,
	}
}

func described(next step) (text string) {
	if next.leaves {
		text += "leave, "
	}
	if next.pause > 0 {
		text += fmt.Sprintf("pause %d, ", next.pause.Milliseconds())
	}
	if next.state.patience() > 1 {
		text += fmt.Sprintf("patience %d, ", next.state.patience())
	}
	if next.isFinal {
		return text + "stop"
	}
	if next.state.settles {
		return text + fmt.Sprint("settle to ", next.state.node)
	}
	return text + fmt.Sprint("send to ", next.state.node)
}

func TestRetryRule(t *testing.T) {
	var table struct {
		Cases []struct {
			Name, Call, Verdict string
			Nodes               int
			Steps               [][2]string
		}
	}
	data, err := os.ReadFile("../tests/retries.json")
	expect(t, err, nil)
	expect(t, json.Unmarshal(data, &table), nil)
	for _, row := range table.Cases {
		t.Run(row.Name, func(t *testing.T) {
			state := retryState{nodes: row.Nodes, isWrite: row.Call == "write"}
			for _, pair := range row.Steps {
				next := nextStep(state, resultOf(pair[0]))
				if described(next) != pair[1] {
					t.Fatalf("after %q comes %q, not %q", pair[0], described(next), pair[1])
				}
				state = next.state
			}
			kind, code, _ := strings.Cut(row.Verdict, " ")
			if got := state.verdict(); got.kind != kinds[kind] || got.Code != code {
				t.Errorf("the verdict is %v, not %s", got, row.Verdict)
			}
		})
	}
}
