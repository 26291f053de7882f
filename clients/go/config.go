package synod

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"time"
)

const (
	defaultURLs     = "http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503"
	defaultCallsMax = 64
	// The name of a write is valid for at most 60 s.
	timeoutMax = 55 * time.Second
)

// Config has the settings of a client. Every field has a default. The files that the variables name are read again
// after a failed attempt, so a running program follows a rotation.
type Config struct {
	// URLs are the addresses of the nodes' HTTP API. The default is SYNOD_URLS, else the nodes in SYNOD_ENDPOINTS, and else
	// the local cluster.
	URLs []string
	// Secret is a user's secret. The default is SYNOD_SECRET, or the content of SYNOD_SECRET_FILE.
	Secret string
	// TLS is for https URLs. The default uses SYNOD_TLS_CA, SYNOD_TLS_CERT and SYNOD_TLS_KEY.
	TLS *tls.Config
	// Timeout is how long an operation is retried unless its context ends first: 10 s by default, and at most 55 s.
	Timeout time.Duration
	// AttemptTimeout is how long a node may take before the next one is tried: 2 s by default.
	AttemptTimeout time.Duration
	// OnRetry gets each failure after which the client tries another node. It must not block.
	OnRetry func(error)
	// CallsMax is how many calls run at once: 64 by default. Further ones wait for their turn.
	CallsMax int
	// TurnTimeout is how long a call may wait for its turn. By default, it waits while other calls get answers.
	TurnTimeout time.Duration
	// ClusterID is the only cluster to use. The default is SYNOD_CLUSTER_ID, or else the one that the URLs lead to.
	ClusterID string
}

// New returns a client, which connects at its first request.
func New(config Config) (*Client, error) {
	config.Timeout = cmp.Or(config.Timeout, 10*time.Second)
	config.AttemptTimeout = cmp.Or(config.AttemptTimeout, 2*time.Second)
	if config.Timeout < 0 || config.Timeout > timeoutMax || config.AttemptTimeout < 0 || config.TurnTimeout < 0 {
		return nil, fmt.Errorf("synod: timeouts must be positive, and Timeout at most %v", timeoutMax)
	}
	if config.CallsMax = cmp.Or(config.CallsMax, defaultCallsMax); config.CallsMax < 0 {
		return nil, errors.New("synod: CallsMax must be positive")
	}
	config.Secret = cmp.Or(config.Secret, os.Getenv("SYNOD_SECRET"))
	config.AttemptTimeout = min(config.AttemptTimeout, timeoutMax)
	c := &Client{config: config, lanes: new(lanes), calls: make(turns, config.CallsMax), watchRounds: make(turns, 1)}
	c.window.target = config.AttemptTimeout / 2
	c.window.limit = thinLinkBytes
	c.renewals.byTTL = map[time.Duration]map[*Lease]bool{}

	var urls []string
	urls, c.usesEndpoints = config.addresses()
	for index, text := range urls {
		address, err := parseURL(text)
		if c.usesEndpoints && (err != nil || address.Port() == "") {
			return nil, errors.New("synod: SYNOD_ENDPOINTS is not a list such as db1:7001,db2:7001")
		} else if err != nil {
			return nil, fmt.Errorf("synod: %w", err)
		}
		c.peers = append(c.peers, &peer{index: index, url: address})
	}
	for i := range c.lanes {
		c.lanes[i].channels = make([]atomic.Pointer[channel], len(urls))
	}
	runtime.AddCleanup(c, (*lanes).drain, c.lanes)

	if err := c.binding.pin(config.ClusterID); err != nil {
		return nil, fmt.Errorf("synod: %w", err)
	}
	c.paths = c.credentialPaths()
	if err := c.loadCredentials(); err != nil {
		return nil, fmt.Errorf("synod: %w", err)
	}
	return c, nil
}

// addresses returns the URLs to use, and reports whether they are those of the nodes' main ports.
func (config Config) addresses() ([]string, bool) {
	endpoints := strings.Fields(strings.ReplaceAll(os.Getenv("SYNOD_ENDPOINTS"), ",", " "))
	if len(config.URLs) > 0 {
		return config.URLs, false
	} else if urls := os.Getenv("SYNOD_URLS"); urls != "" || len(endpoints) == 0 {
		return strings.Split(cmp.Or(urls, defaultURLs), ","), false
	}

	scheme := "http://"
	if config.TLS != nil || os.Getenv("SYNOD_TLS_CA") != "" {
		scheme = "https://"
	}
	for i := range endpoints {
		endpoints[i] = scheme + endpoints[i]
	}
	return endpoints, true
}

func parseURL(text string) (*url.URL, error) {
	if strings.Contains(text, "@") {
		return nil, errors.New("a node's URL has no user or password: set SYNOD_SECRET")
	}
	u, err := url.Parse(strings.TrimRight(strings.TrimSpace(text), "/"))
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" ||
		strings.HasSuffix(u.Host, ":") || strings.ContainsAny(text, "?#") || strings.Contains(u.Host, ",") {
		return nil, fmt.Errorf("%q is not a URL such as http://127.0.0.1:7501", text)
	}
	return u, nil
}
