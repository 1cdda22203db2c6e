package proxy

import (
	"net/url"
	"strings"
)

// maxDecodings is how often servers in a row may decode a path, besides the proxy.
const maxDecodings = 2

// isStatusPage reports whether Apache may take a decoded path for one of its status pages. They name the machine and its
// other clients. Apache shows them to all of 127.0.0.0/8, so no source address keeps visitors out.
//
// Every segment counts, since ".." or a server in front of Apache can remove the others.
func isStatusPage(path string) bool {
	for range maxDecodings {
		path = decodeEscapes(path)
	}

	for segment := range strings.FieldsFuncSeq(path, endsSegment) {
		if strings.EqualFold(segment, "server-status") || strings.EqualFold(segment, "server-info") {
			return true
		}
	}
	return false
}

// endsSegment reports whether some server ends a path's segment at c.
func endsSegment(c rune) bool {
	return c <= ' ' || c == '/' || c == '\\' || c == ';' || c == '?' || c == '#'
}

// decodeEscapes is like url.PathUnescape, but keeps a "%" that begins no escape.
func decodeEscapes(path string) string {
	if !strings.Contains(path, "%") {
		return path
	}

	parts := strings.Split(path, "%")
	for i := 1; i < len(parts); i++ {
		parts[i] = "%" + parts[i]
		if decoded, err := url.PathUnescape(parts[i]); err == nil {
			parts[i] = decoded
		}
	}
	return strings.Join(parts, "")
}
