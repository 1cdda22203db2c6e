package download

import (
	"bytes"
	"strconv"

	"github.com/cespare/xxhash/v2"
)

const (
	// MinLength is the length of the shortest body that counts as a download.
	MinLength = 1 << 20
	// MaxRequest is the size of the longest request that is repeated. Its record must fit into a line of SAM.
	MaxRequest = 4 << 10
	// maxHeader limits the header of a response.
	maxHeader = 32 << 10
)

var endOfHeader = []byte("\r\n\r\n")

// A Body is the body of a download, as far as the service has written it.
type Body struct {
	Length, Written int64
	request         []byte
	digest          *xxhash.Digest
}

// IsComplete reports whether the service has written all of b.
func (b *Body) IsComplete() bool { return b.Written == b.Length }

// A Watcher follows what a service reads from an incoming stream, and writes to it. The zero value is ready.
type Watcher struct {
	isOff   bool   // the stream has carried something other than HTTP/1
	hasRead bool   // the visitor has spoken first
	request []byte // the beginning of what was read since the last response began
	header  []byte // the beginning of a response's header, if that takes several writes
	body    *Body
}

// NoteRead records data that the service has read.
func (w *Watcher) NoteRead(b []byte) {
	if !w.isOff {
		w.hasRead = true
		room := MaxRequest + 1 - len(w.request)
		w.request = append(w.request, b[:min(len(b), room)]...)
	}
}

// NoteWrite records data that the service has written. It returns the download that this data ends in, or nil.
func (w *Watcher) NoteWrite(b []byte) *Body {
	if !w.hasRead {
		w.turnOff()
	}
	if w.body != nil && w.body.IsComplete() && len(b) > 0 {
		w.body = nil
	}
	if w.body == nil && w.AwaitsResponse() {
		b = w.addHeader(b)
	}

	switch {
	case w.body == nil:
	case int64(len(b)) > w.body.Length-w.body.Written:
		w.turnOff() // the next response may have begun anywhere
	default:
		w.body.Written += int64(len(b))
		w.body.digest.Write(b)
	}
	return w.body
}

// AwaitsResponse reports whether the service has read a request, and has not yet written the header of its response.
func (w *Watcher) AwaitsResponse() bool { return len(w.request) > 0 }

func (w *Watcher) turnOff() { *w = Watcher{isOff: true} }

// addHeader takes the part of b that belongs to a response's header, and returns the rest.
func (w *Watcher) addHeader(b []byte) (rest []byte) {
	known := len(w.header)
	header := b[:min(len(b), maxHeader-known)]
	if known > 0 {
		header = append(w.header, header...)
	}

	end := bytes.Index(header, endOfHeader)
	switch {
	case !mayBeResponse(header), end < 0 && len(header) == maxHeader:
		w.turnOff()
		return nil
	case end < 0:
		w.header = append(w.header[:0], header...) // b is the caller's
		return nil
	}

	size := end + len(endOfHeader)
	w.beginResponse(header[:size])
	return b[size-known:]
}

// beginResponse handles a response's whole header.
func (w *Watcher) beginResponse(header []byte) {
	request := w.request
	status := statusOf(header)
	w.request = nil
	w.header = nil
	if !staysHTTP(request, status) {
		w.turnOff()
		return
	}

	length := downloadLength(header, status)
	if length == 0 || !isResumable(header, status) || !isRepeatable(request) {
		return
	}
	w.body = &Body{Length: length, request: request, digest: xxhash.New()}
	w.body.digest.Write(status)
	for _, name := range contentFields {
		w.body.digest.Write(field(header, name))
	}
}

// contentFields describe a response's content, and so are the same on all machines that have that.
var contentFields = []string{"ETag", "Content-Range", "Content-Encoding", "Content-Digest", "Repr-Digest", "Digest", "Content-MD5"}

// isResumable reports whether a response's server offers ranges, and so expects the request again, and promises by a
// strong ETag that each byte stays the same (RFC 9110, sections 14.3 and 8.8.1).
func isResumable(header, status []byte) bool {
	offersRanges := string(status) == "206" || bytes.EqualFold(field(header, "Accept-Ranges"), []byte("bytes"))
	tag := field(header, "ETag")
	isStrong := len(tag) > len(`""`) && tag[0] == '"' && bytes.IndexByte(tag[1:], '"') == len(tag)-2
	return offersRanges && isStrong
}

const versionPrefix = "HTTP/1."

// mayBeResponse reports whether b begins like a response, as far as it goes.
func mayBeResponse(b []byte) bool {
	n := min(len(b), len(versionPrefix))
	return string(b[:n]) == versionPrefix[:n]
}

// statusOf returns the three digits of a response's status.
func statusOf(header []byte) []byte {
	_, rest, _ := bytes.Cut(header, []byte(" "))
	return rest[:min(len(rest), 3)]
}

// staysHTTP reports whether an exchange is HTTP, and is followed by HTTP. A request within a tunnel would mean
// something else to the heir's service.
func staysHTTP(request, status []byte) bool {
	line, _, _ := bytes.Cut(request, []byte("\r\n"))
	isHTTP := bytes.HasSuffix(line, []byte(" HTTP/1.1")) || bytes.HasSuffix(line, []byte(" HTTP/1.0"))
	opensTunnel := bytes.HasPrefix(line, []byte("CONNECT ")) || string(status) == "101"
	return isHTTP && !opensTunnel
}

// downloadLength returns the length of a response's body, or 0 if it is no download.
func downloadLength(header, status []byte) int64 {
	if string(status) != "200" && string(status) != "206" {
		return 0
	}
	length, err := strconv.ParseUint(string(field(header, "Content-Length")), 10, 62)
	if err != nil || length < MinLength || field(header, "Transfer-Encoding") != nil || forbidsStoring(header) {
		return 0
	}
	return int64(length)
}

// isRepeatable reports whether request is exactly one GET, which may be copied and sent again.
func isRepeatable(request []byte) bool {
	if !bytes.HasPrefix(request, []byte("GET ")) || len(request) > MaxRequest {
		return false
	}
	isAlone := bytes.Index(request, endOfHeader) == len(request)-len(endOfHeader)
	length := field(request, "Content-Length")
	hasBody := (length != nil && string(length) != "0") || field(request, "Transfer-Encoding") != nil
	return isAlone && !hasBody && !forbidsStoring(request)
}

func forbidsStoring(header []byte) bool {
	return bytes.Contains(bytes.ToLower(field(header, "Cache-Control")), []byte("no-store"))
}

// field returns the values of a header's field, joined by commas, or nil if it has none. Unlike net/textproto it
// builds no map, which each page would pay for.
func field(header []byte, name string) (values []byte) {
	for line := range bytes.Lines(header) {
		key, value, _ := bytes.Cut(line, []byte(":"))
		if !bytes.EqualFold(key, []byte(name)) {
			continue
		}
		if values != nil {
			values = append(values, ',')
		}
		values = append(values, bytes.TrimSpace(value)...)
	}
	return values
}
