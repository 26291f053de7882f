package synod

import (
	"fmt"
	"testing"
)

// Even a loop without work falls behind if the map is large.
func TestFollowSkipsWhenCopiesAreSlow(t *testing.T) {
	const keys, changes = 100_000, 3000
	client := clientOf(t, node(t, func(s served) {
		var names []string
		for key := range keys {
			names = append(names, fmt.Sprint(key))
		}
		s.event(eventInitial, 0, names...)
		s.event(eventProgress, 0)
		for revision := range uint64(changes) {
			s.event(eventChange, revision+1)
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
