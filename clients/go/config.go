package synod

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	defaultURLs = "http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503"
	// The cluster remembers an idempotency key for 60 s. A later retry could run the write again.
	timeoutMax = 55 * time.Second
)

// Config has the settings of a client. Every field has a default.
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
}

// New returns a client, which connects at its first request.
func New(config Config) (*Client, error) {
	if err := config.complete(); err != nil {
		return nil, fmt.Errorf("synod: %w", err)
	}
	// A node closes an idle connection after 75 s.
	transport := &http.Transport{TLSClientConfig: config.TLS, MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute}
	transport.TLSHandshakeTimeout = config.Timeout
	return &Client{config: config, transport: transport}, nil
}

func (c *Config) complete() (err error) {
	c.Timeout, c.AttemptTimeout = cmp.Or(c.Timeout, 10*time.Second), cmp.Or(c.AttemptTimeout, 2*time.Second)
	if c.Timeout < 0 || c.Timeout > timeoutMax || c.AttemptTimeout < 0 {
		return fmt.Errorf("timeouts must be positive, and Timeout at most %v", timeoutMax)
	}
	c.Secret = cmp.Or(c.Secret, os.Getenv("SYNOD_SECRET"))
	if file := os.Getenv("SYNOD_SECRET_FILE"); c.Secret == "" && file != "" {
		secret, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("SYNOD_SECRET_FILE: %w", err)
		}
		c.Secret = string(secret)
	}
	c.Secret = strings.TrimSpace(c.Secret)
	if strings.ContainsFunc(c.Secret, func(r rune) bool { return r < ' ' || r > '~' }) {
		return errors.New("the secret must be one line of ASCII")
	}
	if c.URLs = slices.Clone(c.URLs); len(c.URLs) == 0 {
		c.URLs = strings.Split(cmp.Or(os.Getenv("SYNOD_URLS"), defaultURLs), ",")
	}
	for i, text := range c.URLs {
		c.URLs[i] = strings.TrimRight(strings.TrimSpace(text), "/")
		u, bad := url.Parse(c.URLs[i])
		switch {
		case strings.Contains(text, "@"):
			return errors.New("a node's URL has no user or password: set SYNOD_SECRET")
		case bad != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" || u.RawQuery != "":
			return fmt.Errorf("%q is not a URL such as http://127.0.0.1:7501", text)
		case u.Scheme == "https" && c.TLS == nil:
			if c.TLS, err = tlsOfEnvironment(); err != nil {
				return err
			}
		case u.Scheme == "http" && c.Secret != "":
			if !slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, u.Hostname()) {
				return fmt.Errorf("%s would get the secret unencrypted: use https://", text)
			}
		}
	}
	return nil
}

func tlsOfEnvironment() (*tls.Config, error) {
	config := &tls.Config{}
	if file := os.Getenv("SYNOD_TLS_CA"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("SYNOD_TLS_CA: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("SYNOD_TLS_CA: %s has no certificate", file)
		}
	}
	if file := os.Getenv("SYNOD_TLS_CERT"); file != "" {
		pair, err := tls.LoadX509KeyPair(file, cmp.Or(os.Getenv("SYNOD_TLS_KEY"), file))
		if err != nil {
			return nil, fmt.Errorf("SYNOD_TLS_CERT and SYNOD_TLS_KEY: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
