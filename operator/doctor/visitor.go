package doctor

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/plugins/proxy"
)

const (
	// maxExaminedBody is how much of a response's body is examined, in bytes.
	maxExaminedBody = 1 << 20
	// bannerTimeout is how long a TCP target may take to send its banner, or to answer a TLS handshake.
	bannerTimeout = 2 * time.Second
	// missingPath is a path that no site has.
	missingPath = "/onelease-doctor-missing"
)

// statusPaths are the paths of pages that servers restrict to local clients. Visitors reach them if the
// server trusts all local addresses. The proxy itself refuses Apache's.
var statusPaths = []string{"/nginx_status", "/metrics", "/debug/pprof/"}

// A visitor sends requests through a private instance of a proxy service. It receives the same
// responses as real visitors, without using the I2P network.
type visitor struct {
	backend.Node // the proxy calls only the methods below
	destination  i2p.Destination
	listener     *memconn.Listener
	log          *slog.Logger
}

func (v *visitor) Destination() i2p.Destination        { return v.destination }
func (v *visitor) Listen(uint16) (net.Listener, error) { return v.listener, nil }
func (v *visitor) Logger() *slog.Logger                { return v.log }

// visit runs s, without its access lists and rate limits, while do runs.
func (r *run) visit(ctx context.Context, s proxy.Service, do func(*visitor)) error {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		return err
	}
	s.Allow = nil
	s.Block = nil
	s.DefaultPort = false
	s.StreamsPerMinute = 0
	s.StreamsPerHour = 0
	s.StreamsPerDay = 0
	s.TotalStreamsPerMinute = 0
	s.TotalStreamsPerHour = 0
	s.TotalStreamsPerDay = 0
	v := &visitor{destination: keys.Destination, listener: memconn.Listen("doctor"), log: r.log}
	ctx, cancel := context.WithCancelCause(ctx)
	served := make(chan error, 1)
	go func() {
		defer v.listener.Close()
		served <- s.Serve(ctx, v)
	}()
	do(v)
	cancel(&backend.Ending{Limit: time.Second})
	return <-served
}

// A page is a response, in which the site's b32 address is replaced by a constant.
type page struct {
	status       int
	header, body string
}

// fetch sends a GET request for the b32 address. It returns the zero page if there is no response.
func (v *visitor) fetch(ctx context.Context, path string, header ...string) page {
	conn, err := v.listener.Dial(ctx)
	if err != nil {
		return page{}
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	b32 := v.destination.Base32()
	lines := append([]string{"GET " + path + " HTTP/1.1", "Host: " + b32, "Connection: close"}, header...)
	if _, err := io.WriteString(conn, strings.Join(lines, "\r\n")+"\r\n\r\n"); err != nil {
		return page{}
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return page{}
	}
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxExaminedBody))
	var head bytes.Buffer
	_ = response.Header.Write(&head)
	return page{response.StatusCode, strings.ReplaceAll(head.String(), b32, "SITE"), strings.ReplaceAll(string(body), b32, "SITE")}
}

// examineResponses checks what a proxy's HTTP target reveals.
func (r *run) examineResponses(ctx context.Context, name string, s proxy.Service) (results []Result) {
	if scheme, _, _ := strings.Cut(strings.ToLower(s.Target), ":"); scheme != "http" && scheme != "https" && scheme != "unix" {
		return unknown(checkService, name, "the target does not speak HTTP, so its responses are not filtered or examined")
	}
	var home page
	stable := false
	err := r.visit(ctx, s, func(v *visitor) {
		home = v.fetch(ctx, "/")
		if home.status == 0 || (home.status >= http.StatusBadGateway && home.status <= http.StatusGatewayTimeout) {
			results = faultResult("target-down", name, fmt.Sprintf("%s gives no valid response (visitors get status %d)", s.Target, home.status))
			return
		}
		stable = home.sameAs(v.fetch(ctx, "/"), "")
		missing := v.fetch(ctx, missingPath)
		results = append(v.findStatusPages(ctx, name, missing), r.findNames(ctx, v, name, home, missing)...)
	})
	if err != nil && results == nil {
		return unknown(checkService, name, err.Error())
	}
	if stable {
		results = append(results, r.findVirtualHosts(ctx, name, s, home)...)
	} else if results == nil {
		return unknown(checkService, name, "no status page or machine name was found, but virtual hosts cannot be compared, because / changes with each request")
	}
	if results == nil {
		return passed(checkService, name, "no status page, machine name or other virtual host was found")
	}
	return results
}

// sameAs reports whether another page, requested under the given host name, has the same content.
func (p page) sameAs(other page, host string) bool {
	if host == "" {
		return p.status == other.status && p.body == other.body
	}
	return p.status == other.status && strings.ReplaceAll(p.body, host, "SITE") == strings.ReplaceAll(other.body, host, "SITE")
}

// findStatusPages requests statusPaths. It compares each response with missing, the response for a
// path that does not exist, since some applications answer every path with the same page.
func (v *visitor) findStatusPages(ctx context.Context, name string, missing page) (results []Result) {
	for _, path := range statusPaths {
		p := v.fetch(ctx, path)
		if p.status == http.StatusOK && (missing.status != http.StatusOK || (strings.ReplaceAll(missing.body, missingPath, path) != p.body && !similar(p, missing))) {
			results = append(results, faultResult("status-page", name, "visitors can read "+path)...)
		}
	}
	return results
}

// similar reports whether two pages have the same length and prefix, as they do if they differ only
// in a nonce.
func similar(a, b page) bool {
	const prefix = 32
	return len(a.body) == len(b.body) && len(a.body) > prefix && a.body[:prefix] == b.body[:prefix]
}

// findNames searches the home page, a redirect and two error pages for the machine's names and
// addresses.
func (r *run) findNames(ctx context.Context, v *visitor, name string, home, missing page) (results []Result) {
	pages := []struct {
		label string
		page  page
	}{
		{"/", home},
		{"a 404 page", missing},
		{"a 400 page", v.fetch(ctx, "/../..")},
		{"a 400 page", v.fetch(ctx, "/", "X-Long: "+strings.Repeat("x", 20<<10))},
		{"a redirect", v.findRedirect(ctx, home)},
	}
	addresses, _ := r.cfg.Addresses()
	for _, secret := range append(r.cfg.Hostnames(), addresses...) {
		word := regexp.MustCompile(`(?i)(?:^|[^\w.-])` + regexp.QuoteMeta(secret) + `(?:$|[^\w-])`)
		for _, p := range pages {
			if word.MatchString(p.page.header) || word.MatchString(p.page.body) {
				results = append(results, faultResult("machine-named", name, fmt.Sprintf("%s contains %q", p.label, secret))...)
				break
			}
		}
	}
	return results
}

var linkedDirectory = regexp.MustCompile(`(?:href|src)="/?([\w-]+)/`)

// findRedirect provokes a redirect by requesting directories without their final slash: those that
// the home page links to, and some common ones.
func (v *visitor) findRedirect(ctx context.Context, home page) page {
	var directories []string
	for _, m := range linkedDirectory.FindAllStringSubmatch(home.body, 5) {
		directories = append(directories, m[1])
	}
	for _, dir := range append(directories, "static", "assets", "images", "css", "admin", "docs") {
		if p := v.fetch(ctx, "/"+dir); p.status/100 == 3 {
			return p
		}
	}
	return page{}
}

// findVirtualHosts checks whether the target serves different content for the machine's own host
// names. Visitors cannot send those names, but a server that also hosts a public site can confuse
// the two sites.
func (r *run) findVirtualHosts(ctx context.Context, name string, s proxy.Service, home page) (results []Result) {
	spoofHost := s.SpoofHost
	for _, host := range append([]string{"localhost"}, r.cfg.Hostnames()...) {
		s.SpoofHost = host
		s.WebHosts = nil
		_ = r.visit(ctx, s, func(v *visitor) { // a name that is not a valid Host selects nothing
			p := v.fetch(ctx, "/")
			if spoofHost != "" {
				p.body, home.body = strings.ReplaceAll(p.body, spoofHost, "SITE"), strings.ReplaceAll(home.body, spoofHost, "SITE")
			}
			if p.status/100 == 2 && !home.sameAs(p, host) {
				results = append(results, faultResult("virtual-host", name, fmt.Sprintf("the target serves another site for Host: %s", host))...)
			}
		})
	}
	return results
}

// offeredKey returns the kind of key by which a TCP target identifies itself, or "".
func (r *run) offeredKey(ctx context.Context, s proxy.Service) (kind string) {
	_ = r.visit(ctx, s, func(v *visitor) { // without a connection there is no key to report
		conn, err := v.listener.Dial(ctx)
		if err != nil {
			return
		}
		defer conn.Close()
		banner := make([]byte, len("SSH-"))
		_ = conn.SetDeadline(time.Now().Add(bannerTimeout))
		if n, _ := io.ReadFull(conn, banner); n > 0 {
			if string(banner) == "SSH-" {
				kind = "SSH host key"
			}
			return
		}
		_ = conn.SetDeadline(time.Now().Add(bannerTimeout))
		if tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx) == nil {
			kind = "TLS certificate"
		}
	})
	return kind
}
