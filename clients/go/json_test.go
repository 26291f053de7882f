package synod

import (
	"encoding/json/v2"
	"testing"
)

// `go test -fuzz .` tries further texts.
func FuzzJSON(f *testing.F) {
	for _, text := range []string{"", "plain", `\`, `\\"`, `","version":7}`, "a,", "é\u2028💀", "\x00\r\n", "\xff"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		body := Txn{If: []Cond{IfNumber(text, "<", -1)}, Then: []Op{OpPut(text, text, WithLease(text)), {}}}.body()
		var got struct {
			Then []actionReply `json:"then"`
		}
		if err := json.Unmarshal([]byte(body), &got); err != nil || got.Then[0].answer().Value != text {
			t.Fatalf("%s does not encode %q: %v", body, text, err)
		}
	})
}
