package synod

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
)

var clusterID = regexp.MustCompile(`^[0-9a-fA-F]{16}$`)

// binding is the cluster that a client stays with: the pinned one, or else the first that answers.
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

// check takes the cluster that a response names. After an error, the response must not be used.
func (b *binding) check(status int, cluster string) error {
	// A node that cannot serve this client says nothing about where its data is.
	switch status {
	case http.StatusUnauthorized, http.StatusMisdirectedRequest, http.StatusServiceUnavailable:
		return nil
	}
	if cluster == "" || cluster == b.cluster() {
		return nil
	}

	first := cluster // only this copy needs the heap
	b.bound.CompareAndSwap(nil, &first)
	if bound := b.cluster(); bound != first {
		return fmt.Errorf("the node belongs to cluster %s, but this client uses %s", first, bound)
	}
	return nil
}
