package synod

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"
)

const (
	defaultURLs     = "http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503"
	defaultCallsMax = 64
	// The cluster remembers an idempotency key for 60 s. A later retry could run the write again.
	timeoutMax = 55 * time.Second
)

// Config has the settings of a client. Every field has a default. The files that the variables name are read again
// after a failed attempt, so a running program follows a rotation.
type Config struct {
	// URLs are the addresses of the nodes' HTTP API. The default is SYNOD_URLS, or the local cluster.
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
	// ClusterID is the only cluster to use. The default is SYNOD_CLUSTER_ID, or else the first cluster that answers.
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
	if len(config.URLs) == 0 {
		config.URLs = strings.Split(cmp.Or(os.Getenv("SYNOD_URLS"), defaultURLs), ",")
	}
	c := &Client{config: config, created: time.Now(), calls: make(turns, config.CallsMax)}
	c.window.target = config.AttemptTimeout / 2
	c.window.limit = thinLinkBytes
	c.lockTurns.byName = map[string]*line{}
	c.lockTurns.parked = map[*waiter]parkedLease{}
	c.releases = make(turns, releasesMax)
	c.openings = make(turns, openingsMax)
	c.renewals.queues = map[time.Duration]*renewalQueue{}
	c.sentry.locks = map[heldLock]bool{}
	for _, text := range config.URLs {
		address, err := parseURL(text)
		if err != nil {
			return nil, fmt.Errorf("synod: %w", err)
		}
		c.pools = append(c.pools, newPool(address, config.CallsMax))
	}
	if err := c.binding.pin(config.ClusterID); err != nil {
		return nil, fmt.Errorf("synod: %w", err)
	}
	c.paths = c.credentialPaths()
	if err := c.loadCredentials(); err != nil {
		return nil, fmt.Errorf("synod: %w", err)
	}
	return c, nil
}

func parseURL(text string) (*url.URL, error) {
	if strings.Contains(text, "@") {
		return nil, errors.New("a node's URL has no user or password: set SYNOD_SECRET")
	}
	u, err := url.Parse(strings.TrimRight(strings.TrimSpace(text), "/"))
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" ||
		strings.ContainsAny(text, "?#") || strings.Contains(u.Host, ",") {
		return nil, fmt.Errorf("%q is not a URL such as http://127.0.0.1:7501", text)
	}
	return u, nil
}
