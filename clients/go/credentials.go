package synod

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// credentials are the secret and the TLS settings at one time. They are replaced when their files change.
type credentials struct {
	secret string
	tls    *tls.Config
	files  map[string]string // the contents, by the name of the variable
}

// credentialPaths returns the files that the environment names and no option overrides, by the name of the variable.
func (c *Client) credentialPaths() map[string]string {
	var variables []string
	if c.config.Secret == "" {
		variables = append(variables, "SYNOD_SECRET_FILE")
	}
	if c.config.TLS == nil && slices.ContainsFunc(c.peers, func(p *peer) bool { return p.url.Scheme == "https" }) {
		variables = append(variables, "SYNOD_TLS_CA")
		if os.Getenv("SYNOD_TLS_CERT") != "" {
			variables = append(variables, "SYNOD_TLS_CERT", "SYNOD_TLS_KEY")
		}
	}
	paths := map[string]string{}
	for _, variable := range variables {
		if path := os.Getenv(variable); path != "" {
			// The program may change its directory before the file is read again.
			absolute, _ := filepath.Abs(path)
			paths[variable] = cmp.Or(absolute, path)
		}
	}
	return paths
}

// loadCredentials reads the files. After an error, as in the middle of a rotation, the previous credentials stay.
func (c *Client) loadCredentials() (err error) {
	previous := c.credentials.Load()
	files := map[string]string{}
	for variable, path := range c.paths {
		if info, err := os.Stat(path); err == nil && previous != nil && !info.Mode().IsRegular() {
			files[variable] = previous.files[variable] // a second read of a pipe could block for good
			continue
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("%s: %w", variable, err)
		}
		files[variable] = strings.TrimPrefix(string(content), "\ufeff")
	}
	if previous != nil && maps.Equal(files, previous.files) {
		return nil
	}
	loaded := &credentials{strings.TrimSpace(cmp.Or(c.config.Secret, files["SYNOD_SECRET_FILE"])), c.config.TLS, files}
	if previous != nil && loaded.secret == "" { // the file is being written
		loaded.secret = previous.secret
	}
	if path, ok := c.paths["SYNOD_SECRET_FILE"]; ok && loaded.secret == "" {
		return fmt.Errorf("SYNOD_SECRET_FILE=%s is empty", path)
	}
	if err := c.checkSecret(loaded.secret); err != nil {
		return err
	}
	if loaded.tls == nil {
		if loaded.tls, err = c.tlsOf(files); err != nil {
			return err
		}
	}
	if c.credentials.CompareAndSwap(previous, loaded) {
		c.lanes.drain() // the channels have shown the previous certificate
	}
	return nil
}

func (c *Client) checkSecret(secret string) error {
	if strings.ContainsFunc(secret, func(r rune) bool { return r < ' ' || r > '~' }) {
		return errors.New("the secret must be one line of ASCII")
	}
	for _, p := range c.peers {
		isLocal := slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, p.url.Hostname())
		if secret != "" && p.url.Scheme == "http" && !isLocal {
			return fmt.Errorf("%s would get the secret unencrypted: use https://", p.url)
		}
	}
	return nil
}

func (c *Client) tlsOf(files map[string]string) (*tls.Config, error) {
	config := &tls.Config{}
	if ca, ok := files["SYNOD_TLS_CA"]; ok {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, fmt.Errorf("SYNOD_TLS_CA: %s has no certificate", c.paths["SYNOD_TLS_CA"])
		}
	}
	if certificate, ok := files["SYNOD_TLS_CERT"]; ok {
		pair, err := tls.X509KeyPair([]byte(certificate), []byte(cmp.Or(files["SYNOD_TLS_KEY"], certificate)))
		if err != nil {
			return nil, fmt.Errorf("SYNOD_TLS_CERT and SYNOD_TLS_KEY: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}

	// As for the synod command, any address of a node works, so the certificate need not list the host.
	if c.usesEndpoints && config.RootCAs != nil {
		config.InsecureSkipVerify = true
		config.VerifyConnection = func(state tls.ConnectionState) error { return verifyNode(state.PeerCertificates, config) }
	}
	return config, nil
}

// verifyNode accepts the certificate of a node, which must be of the same cluster as the client's own, if it has one.
func verifyNode(chain []*x509.Certificate, config *tls.Config) error {
	options := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
	for _, certificate := range chain[1:] {
		options.Intermediates.AddCert(certificate)
	}
	_, err := chain[0].Verify(options)

	names := chain[0].URIs
	if len(names) != 1 || names[0].Scheme != "synod" || !strings.HasPrefix(names[0].Path, "/node/") {
		err = errors.New("it is not that of a node")
	} else if own := config.Certificates; len(own) > 0 && len(own[0].Leaf.URIs) > 0 {
		if cluster := own[0].Leaf.URIs[0].Host; names[0].Host != cluster {
			err = fmt.Errorf("it is for the cluster %q, and not for %q", names[0].Host, cluster)
		}
	}
	if err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return nil
}
