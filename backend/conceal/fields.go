package conceal

import "strings"

// A kind is how the filters treat a header or a trailer.
type kind int

const (
	ordinary kind = iota

	// In requests.
	forged
	inproxy // forged, and the mark of an inproxy
	ifModifiedSince
	ifUnmodifiedSince
	ifRange
	ifMatch
	ifNoneMatch
	ifWebDAV

	// In responses.
	withheld
	date
	expires
	lastModified
	retryAfter
	setCookie
	entityTag
	trailer
)

var requestFields = newTable(map[kind][]string{
	// Java I2P's option rejectInproxy checks the same headers.
	inproxy: {"forwarded", "x-forwarded-for", "x-forwarded-server", "x-forwarded-host"},
	forged: {
		// These headers identify the visitor. i2pd also removes the whole prefix.
		"x-i2p-*",
		// Applications trust these headers, because a reverse proxy normally sets them.
		"x-forwarded-*", "x-auth-request-*", "x-ssl-client-*",
		// Proxies and hosting providers use these headers for the client's address or host.
		"via", "x-real-ip", "x-client-ip", "client-ip", "true-client-ip", "x-cluster-client-ip",
		"x-remote-ip", "x-remote-addr", "x-originating-ip", "x-original-forwarded-for", "x-forwarded", "forwarded-for",
		"cf-connecting-ip", "cf-connecting-ipv6", "fastly-client-ip", "fly-client-ip", "x-appengine-remote-addr",
		"x-envoy-external-address", "x-original-host", "x-host",
		// These headers make a server respond for another path than the requested one.
		"x-original-url", "x-rewrite-url",
		// Authenticating proxies use these headers to name the logged-in user.
		"remote-user", "x-remote-user", "x-webauth-user", "x-authenticated-user",
		// CGI turns this header into the variable HTTP_PROXY, which programs use as their outgoing proxy (see httpoxy.org).
		"proxy",
		// Java I2P's client requests the encoding x-i2p-gzip with this header. Its server also removes it.
		"x-accept-encoding",
	},

	ifModifiedSince:   {"if-modified-since"},
	ifUnmodifiedSince: {"if-unmodified-since"},
	ifRange:           {"if-range"},
	ifMatch:           {"if-match"},
	ifNoneMatch:       {"if-none-match"},
	ifWebDAV:          {"if"},
})

var responseFields = newTable(map[kind][]string{
	withheld: {
		// Java I2P (I2PTunnelHTTPServer.java, SERVER_SKIPHEADERS) and i2pd (I2PTunnel.cpp,
		// I2PServerTunnelConnectionHTTP::WriteToStream) remove these headers too, and Date.
		"server", "x-powered-by", "x-runtime", "proxy*",
		// These headers reveal the machine's clock or its speed.
		"age", "warning", "x-ratelimit-reset", "x-request-start",
		"x-timer", "x-response-time", "server-timing", "x-envoy-upstream-service-time",
		// These headers identify the server's software.
		"x-aspnet-version", "x-aspnetmvc-version", "x-varnish", "x-hacker", "x-nananana", "x-generator",
		// These headers reveal the host names of the server and of proxies in front of it.
		"via", "cache-status", "x-cache", "x-cache-hits", "x-served-by", "x-server", "x-backend", "x-backend-server", "x-hostname",
		"x-host", "x-upstream", "x-pantheon-styx-hostname", "x-styx-req-id", "x-cloud-trace-context",
		// These headers direct browsers to hosts outside I2P, or to HTTPS.
		"alt-svc", "strict-transport-security", "public-key-pins", "public-key-pins-report-only", "expect-ct",
		"report-to", "reporting-endpoints", "nel", "onion-location",
	},
	ordinary: {"proxy-authenticate"}, // a handler that is itself a proxy needs it

	date:         {"date"},
	expires:      {"expires"},
	lastModified: {"last-modified"},
	retryAfter:   {"retry-after"},
	setCookie:    {"set-cookie"},
	entityTag:    {"etag"},
	trailer:      {"trailer"},
})

// maxName is longer than every name in a table, in bytes.
const maxName = 31

// A table has the kinds of fields, by their names in lower case.
type table struct {
	names    map[string]kind
	prefixes []prefix
	// lengths has a bit for each length at which a name with that first byte may match. It rules most names out.
	lengths [256]uint32
}

type prefix struct {
	text string
	kind kind
}

// newTable takes a name that ends in "*" as a prefix.
func newTable(fields map[kind][]string) *table {
	t := &table{names: map[string]kind{}}
	for kind, names := range fields {
		for _, name := range names {
			if text, ok := strings.CutSuffix(name, "*"); ok {
				t.prefixes = append(t.prefixes, prefix{text, kind})
				t.lengths[name[0]] |= ^uint32(0) << len(text)
			} else {
				t.names[name] = kind
				t.lengths[name[0]] |= 1 << len(name)
			}
		}
	}
	return t
}

// kindOf ignores the case of a name, and takes "_" for "-". CGI and its successors pass X_Real_IP to programs under
// the same name as X-Real-IP.
func (t *table) kindOf(name string) kind {
	if name == "" || t.lengths[normalize(name[0])]&(1<<min(len(name), maxName)) == 0 {
		return ordinary
	}

	var buffer [maxName]byte
	normalized := buffer[:copy(buffer[:], name)]
	for i, c := range normalized {
		normalized[i] = normalize(c)
	}

	if kind, ok := t.names[string(normalized)]; ok {
		return kind
	}
	for _, p := range t.prefixes {
		if len(normalized) >= len(p.text) && string(normalized[:len(p.text)]) == p.text {
			return p.kind
		}
	}
	return ordinary
}

func normalize(c byte) byte {
	switch {
	case c == '_':
		return '-'
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	}
	return c
}
