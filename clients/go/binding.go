package synod

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
)

var clusterID = regexp.MustCompile(`^[0-9a-fA-F]{16}$`)

// binding is the cluster that a client stays with: the pinned one, or else that of the census.
type binding struct {
	bound atomic.Pointer[string] // nil: there is no pin, and no answer yet
}

// pin binds the client to this cluster, or else to that of the environment, if there is one.
func (b *binding) pin(id string) error {
	if id == "" {
		id = pinOfEnvironment()
	}
	if id == "" {
		return nil
	}
	if !clusterID.MatchString(id) {
		return fmt.Errorf("ClusterID or SYNOD_CLUSTER_ID is %q, not the 16 hex digits of `synod status`", id)
	}

	id = strings.ToLower(id)
	b.bound.Store(&id)
	return nil
}

// pinOfEnvironment ignores a cluster that a command such as `synod lock` has found and passed on, because SYNOD_URLS
// may name another.
func pinOfEnvironment() string {
	id := os.Getenv("SYNOD_CLUSTER_ID")
	if strings.HasPrefix(os.Getenv("SYNOD_CLUSTER_FOUND"), id+"@") {
		return ""
	}
	return id
}

// cluster returns what a request names, so that the nodes of other clusters refuse it. It is empty until that is known.
func (b *binding) cluster() string {
	if bound := b.bound.Load(); bound != nil {
		return *bound
	}
	return ""
}

// admits reports whether the client may use this cluster, and binds it to that if it has none yet.
func (b *binding) admits(cluster string) bool {
	if b.bound.Load() == nil {
		b.bound.CompareAndSwap(nil, new(cluster))
	}
	return b.cluster() == cluster
}
