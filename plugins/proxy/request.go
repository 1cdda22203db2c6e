package proxy

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onelease/onelease/i2p"
)

// The headers that identify a visitor to an HTTP target, as in Java I2P (apps/i2ptunnel,
// I2PTunnelHTTPServer.java: HASH_HEADER, DEST32_HEADER, DEST64_HEADER) and i2pd
// (libi2pd_client/I2PTunnel.h: X_I2P_DEST_HASH and others).
const (
	headerHash = "X-I2P-DestHash" // the Destination's hash in I2P's base64, 44 characters
	headerB32  = "X-I2P-DestB32"  // the b32 address, with ".b32.i2p"
	headerB64  = "X-I2P-DestB64"  // the Destination in I2P's base64
)

// addIdentity adds the headers that identify a visitor to the target. It keeps Java I2P's
// capitalisation of their names, which http.Header.Set would change.
func addIdentity(h http.Header, visitor *i2p.Addr) {
	if visitor == nil || visitor.Hash == (i2p.Hash{}) {
		return
	}
	h[headerHash] = []string{i2p.Base64.EncodeToString(visitor.Hash[:])}
	h[headerB32] = []string{visitor.Hash.Base32()}
	if !visitor.Destination.IsZero() {
		h[headerB64] = []string{visitor.Destination.Base64()}
	}
}

// inproxyHeaders reveal a proxy from the web. They are the ones that Java I2P's rejectInproxy
// option checks.
var inproxyHeaders = []string{"X-Forwarded-For", "X-Forwarded-Server", "X-Forwarded-Host", "Forwarded"}

func fromInproxy(h http.Header) bool {
	for _, name := range inproxyHeaders {
		if _, ok := h[name]; ok {
			return true
		}
	}
	return false
}

// requestPrefixes and requestNames are the headers that a visitor must not send to a target, in
// lower case.
var (
	requestPrefixes = []string{
		"x-i2p-",       // the visitor's identity; i2pd strips "X-I2P" too, Java I2P the three names
		"x-forwarded-", // normally set by a reverse proxy; the target would trust them because we are local
		"x-auth-request-", "x-ssl-client-",
	}
	requestNames = setOf(
		// The visitor's address or host, under the names that proxies and hosting providers use.
		"forwarded", "via", "x-real-ip", "x-client-ip", "client-ip", "true-client-ip", "x-cluster-client-ip",
		"x-remote-ip", "x-remote-addr", "x-originating-ip", "x-original-forwarded-for", "x-forwarded",
		"cf-connecting-ip", "cf-connecting-ipv6", "fastly-client-ip", "x-original-host", "x-host",
		// A path other than the requested one.
		"x-original-url", "x-rewrite-url",
		// The user, as authenticating proxies name them.
		"remote-user", "x-remote-user", "x-webauth-user", "x-authenticated-user",
		// httpoxy.org: CGI turns it into HTTP_PROXY, which programs use as their proxy.
		"proxy",
		// Java I2P's client uses it to request x-i2p-gzip. Java I2P's server strips it too.
		"x-accept-encoding",
		// A visitor could find a file's time by bisection. Responses have no Last-Modified.
		"if-modified-since", "if-unmodified-since",
		// Trailers are dropped.
		"te", "trailer",
	)
)

// stripRequest removes the headers that a visitor must not send to a target.
func (p *proxy) stripRequest(h http.Header) {
	for name := range h {
		plain := plainName(name)
		strip := requestNames[plain]
		for _, prefix := range requestPrefixes {
			strip = strip || strings.HasPrefix(plain, prefix)
		}
		for _, added := range p.headers {
			strip = strip || plain == plainName(added.name)
		}
		if strip {
			delete(h, name)
		}
	}
	if condition := h.Get("If-Range"); condition != "" && !strings.HasSuffix(condition, `"`) { // a date
		h.Del("If-Range")
		h.Del("Range")
	}
}

// plainName returns a header's name in lower case, with "-" for "_". CGI and its successors pass
// X_I2P_DestB32 to programs under the same name as X-I2P-DestB32.
func plainName(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "-")) }

// limitUpgrade turns a request for a protocol that is not allowed into an ordinary request. After an
// upgrade the proxy filters nothing, so HTTP/2 (h2c) would let a visitor forge and read any header.
func (p *proxy) limitUpgrade(h http.Header) {
	protocol := strings.Join(h["Upgrade"], ",")
	if !strings.EqualFold(protocol, "websocket") && !containsFold(p.Upgrades, protocol) {
		h.Del("Upgrade")
		h.Del("Http2-Settings")
	}
}

// targetURL returns the path and query of a request as the visitor wrote them. It reports false
// unless the request target is a path or an absolute HTTP URL, because a server may treat any other
// form as a proxy request.
func targetURL(r *http.Request) (*url.URL, bool) {
	path, query, hasQuery := strings.Cut(r.RequestURI, "?")
	if r.URL.IsAbs() {
		if r.URL.Scheme != "http" && r.URL.Scheme != "https" || r.URL.Host == "" {
			return nil, false
		}
		_, rest, _ := strings.Cut(path, "//")
		_, path, _ = strings.Cut(rest, "/")
		path = "/" + path
	}
	u := &url.URL{Scheme: "http", Opaque: path, RawQuery: query, ForceQuery: hasQuery}
	if strings.HasPrefix(path, "//") {
		// net/http would send such an Opaque as an absolute URL, and accepts a RawPath only if it is
		// fully escaped.
		u.Opaque, u.Path, u.RawPath = "", r.URL.Path, escapeInvalid(path)
	}
	return u, strings.HasPrefix(path, "/")
}

// escapeInvalid escapes the bytes that a path must not contain, and keeps existing escapes.
func escapeInvalid(path string) string {
	var b strings.Builder
	for _, c := range []byte(path) {
		if c > '~' || strings.IndexByte("\"#<>\\^`{|}", c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// foreignOrigin replaces an origin outside I2P in a request. The target's CSRF or CORS check would
// otherwise confirm a guess of its own name.
const foreignOrigin = "http://foreign.invalid"

// rewriteOrigins makes the URLs in Origin, Referer and WebDAV's Destination agree with the Host that
// the target receives. URLs of other sites stay foreign, so CSRF checks keep working.
func (v *visit) rewriteOrigins(h http.Header) {
	for _, name := range []string{"Origin", "Referer", "Destination"} {
		for i, value := range h[name] {
			h[name][i] = v.requestURL(value)
		}
	}
}

func (v *visit) requestURL(value string) string {
	scheme, rest, ok := strings.Cut(value, "//")
	if !ok || strings.ContainsAny(scheme, "/?#") {
		return value // a path, or the origin "null"
	}
	end := strings.IndexAny(rest+"/", "/?#")
	authority, path := rest[:end], rest[end:]
	name, port := splitHost(authority)
	_, requestedPort := splitHost(v.requested)
	switch {
	case strings.EqualFold(authority, v.requested), v.isListed(name) && port == requestedPort:
		return v.scheme + "://" + v.targetHost + path
	case validAuthority.MatchString(authority) && (isI2P(name) || v.isWebHost(authority)):
		return value
	}
	return foreignOrigin + path
}

// An addedHeader is an entry of Service.Headers.
type addedHeader struct{ name, value string }

// reservedHeaders are set by the proxy itself.
var reservedHeaders = setOf("host", "connection", "content-length", "transfer-encoding", "upgrade", "te", "trailer")

// prepareHeaders parses Service.Headers. Errors do not quote values, which may be secrets.
func (p *proxy) prepareHeaders() error {
	p.scheme = "http"
	if p.target.tls {
		p.scheme = "https"
	}
	for i, line := range p.Headers {
		name, value, ok := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		switch plain := plainName(name); {
		case !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			return fmt.Errorf("setting headers: entry %d is invalid: want \"Name: value\"", i+1)
		case reservedHeaders[plain] || strings.HasPrefix(plain, "x-i2p-"):
			return fmt.Errorf("setting headers: the proxy sets %s itself; for Host, use spoof-host", name)
		case plain == "x-forwarded-proto" && (value == "http" || value == "https"):
			p.scheme = value
		}
		p.headers = append(p.headers, addedHeader{name, value})
	}
	for _, protocol := range p.Upgrades {
		if !httpguts.ValidHeaderFieldName(strings.Replace(protocol, "/", "-", 1)) {
			return fmt.Errorf("setting upgrades: %q is not the name of a protocol, such as h2c", protocol)
		}
	}
	return nil
}

// addHeaders adds Service.Headers to a request, and expands their placeholders.
func (p *proxy) addHeaders(h http.Header, visitor *i2p.Addr) {
	var hash i2p.Hash
	if visitor != nil {
		hash = visitor.Hash
	}
	for _, added := range p.headers {
		value := added.value
		if strings.Contains(value, "{") {
			ip := [16]byte{0x20, 0x01, 0x0d, 0xb8} // the documentation prefix, which belongs to no host
			copy(ip[4:], hash[:])
			value = strings.NewReplacer("{b32}", hash.Base32(), "{ip}", netip.AddrFrom16(ip).String()).Replace(value)
		}
		h.Add(added.name, value)
	}
}

func setOf(names ...string) map[string]bool {
	set := make(map[string]bool)
	for _, name := range names {
		set[name] = true
	}
	return set
}
