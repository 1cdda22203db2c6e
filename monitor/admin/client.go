package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/internal/userfile"
)

// A Client asks a node for its status.
type Client struct {
	// Addr is the node's Config.Listen.
	Addr string
	// TokenFile is the file with the token, if the node requires one.
	TokenFile string
	// CAFile is a PEM file with the node's certificate, or that of the CA that issued it. If it is
	// empty, the system's CAs are used. The client uses TLS if CAFile is set or the address is not
	// a loopback address.
	CAFile string
}

// maxReport bounds a report, in bytes.
const maxReport = 16 << 20

// ErrNotRunning means that no node listens at the admin address.
var ErrNotRunning = errors.New("no node responds at that address: check that it runs with this --admin")

// Report returns the Report of a node; its Status is a json.RawMessage.
func (c *Client) Report(ctx context.Context) (Report, error) {
	var raw json.RawMessage
	report := Report{Status: &raw}
	transport, url, err := c.transport()
	if err != nil {
		return report, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return report, fmt.Errorf("%w: --admin %s: %w", ErrConfig, c.Addr, err)
	}
	if c.TokenFile != "" {
		token, err := ReadToken(c.TokenFile)
		if err != nil {
			return report, err
		}
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return report, wrapRequestError(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxReport))
	switch {
	case err != nil:
		return report, fmt.Errorf("query the node: %w", err)
	case response.StatusCode == http.StatusUnauthorized:
		return report, errors.New("the node requires a token, and none or the wrong one was given: use --dir instead, or --token-file with admin.token in that directory or the configured file")
	case response.StatusCode != http.StatusOK:
		return report, fmt.Errorf("the node responded with %s: %s", response.Status, firstLine(body))
	}
	if err := json.Unmarshal(body, &report); err != nil || report.Role == "" {
		return report, errors.New("the address is not an Onelease admin address")
	}
	report.Status = raw
	return report, nil
}

// maxCA is the maximum size of CAFile, in bytes.
const maxCA = 1 << 20

// transport returns the transport to the node, and the URL of its status.
func (c *Client) transport() (http.RoundTripper, string, error) {
	if path, ok := strings.CutPrefix(c.Addr, Unix); ok {
		return unixsock.Transport(path), "http://localhost/status.json", nil
	}
	t := &http.Transport{DisableKeepAlives: true}
	host, port, err := net.SplitHostPort(c.Addr)
	if err != nil {
		return nil, "", fmt.Errorf("%w: --admin %q: want host:port, such as 127.0.0.1:7680, or unix:PATH", ErrConfig, c.Addr)
	}
	if host == "" {
		return nil, "", fmt.Errorf("%w: --admin %q has no host: give one, as in 127.0.0.1:%s", ErrConfig, c.Addr, port)
	}
	if dialer.Loopback(c.Addr) && c.CAFile == "" {
		return t, "http://" + c.Addr + "/status.json", nil
	}
	t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		text, err := userfile.Read(c.CAFile, maxCA, "certificate")
		if err != nil {
			return nil, "", fmt.Errorf("CA: %w", err)
		}
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(userfile.PEM(text)) {
			return nil, "", fmt.Errorf("CA: %s has no PEM certificate", c.CAFile)
		}
	}
	return t, "https://" + c.Addr + "/status.json", nil
}

func wrapRequestError(err error) error {
	if unixsock.IsUnreachable(err) {
		return fmt.Errorf("%w: %w", ErrNotRunning, err)
	}
	return fmt.Errorf("query the node: %w", err)
}

func firstLine(body []byte) string {
	line, _, _ := strings.Cut(string(body), "\n")
	return cmp.Or(line, "empty response")
}
