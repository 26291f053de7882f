package synod

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// The shortcuts must agree with encoding/json, for any key or value. `go test -fuzz .` tries further ones.
func FuzzJSON(f *testing.F) {
	for _, text := range []string{"", "plain", `\`, `\\"`, `","version":7}`, "a,", "é\u2028💀", "\x00\r\n", "\xff"} {
		f.Add(text, int64(-1)<<63)
	}
	f.Fuzz(func(t *testing.T, text string, number int64) {
		entry := object{"version": number, "user": text, "type": "string"}.with("key", text).with("value", text)
		data := object{"held": true, "revision": number, "changes": []object{entry, {}, {"type": "hash"}}, "answers": []object{}}.encode()
		var want, got reply
		if err := json.Unmarshal(data, &want); err != nil || want.Changes[0].value() != text {
			t.Fatalf("%s does not encode %q: %v", data, text, err)
		}
		if err := got.decode(data); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s gives %+v, %v", data, got, err)
		}
		if !new(reply).scan(data) && !bytes.Contains(data, []byte("_base64")) {
			t.Errorf("%s misses the shortcut", data)
		}
		for end := range min(len(data), 500) {
			if new(reply).decode(data[:end]) == nil {
				t.Fatalf("the truncated %s is accepted", data[:end])
			}
		}
	})
}
