package synod

import (
	"fmt"
	"net/http"
	"testing"
)

// Even a loop without work falls behind if the map is large.
func TestFollowSkipsWhenCopiesAreSlow(t *testing.T) {
	const keys, changes = 100_000, 3000
	client := clientOf(t, node(t, func(w http.ResponseWriter, _ *http.Request) {
		for key := range keys {
			fmt.Fprintf(w, "event: initial\ndata: {\"changes\":[{\"change\":\"put\",\"key\":\"%d\"}]}\n\n", key)
		}
		fmt.Fprint(w, "event: progress\ndata: {\"revision\":0}\n\n")
		for revision := range changes {
			fmt.Fprintf(w, "event: change\ndata: {\"revision\":%d}\n\n", revision+1)
		}
	}))
	copies := 0
	for snapshot, err := range client.Follow(background, "") {
		expect(t, err, nil)
		if copies++; copies > changes/2 || len(snapshot.Values) != keys {
			t.Fatalf("copy %d has revision %d and %d keys", copies, snapshot.Revision, len(snapshot.Values))
		}
		if snapshot.Revision == changes {
			break
		}
	}
}
