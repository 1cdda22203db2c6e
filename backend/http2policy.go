package backend

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/onelease/onelease/backend/conceal"
)

// requestPolicy is the framePolicy for a visitor's frames.
type requestPolicy struct{ conn *http2Conn }

func (p requestPolicy) filterBlock(b *headerBlock) bool {
	p.conn.began(b.stream)
	method := b.value(":method")
	if method == "" {
		b.rewrite(conceal.FilterRequestTrailers)
		return true
	}

	target, err := url.ParseRequestURI(b.value(":path"))
	if err != nil {
		target = new(url.URL) // only CONNECT is valid without one
	}
	rawPath := target.RawPath
	refusal := 0
	b.rewrite(func(h http.Header) {
		filters := conceal.Exchange{Site: p.conn.filters}
		refusal = filters.FilterRequest(&http.Request{Method: method, Host: b.value(":authority"), URL: target, Header: h})
	})

	switch {
	case target.RawPath != rawPath && refusal == 0:
		b.set(":path", target.RequestURI())
	case refusal != 0:
		b.fields = []hpack.HeaderField{{Name: ":method", Value: method}} // the server resets such a request
	}
	return true
}

func (p requestPolicy) noteFrame(frame http2.FrameHeader) {
	if frame.Type == http2.FrameRSTStream {
		p.conn.ended(frame.StreamID)
	}
}

// responsePolicy is the framePolicy for a handler's frames. It drops informational responses other than 100.
type responsePolicy struct{ conn *http2Conn }

func (p responsePolicy) filterBlock(b *headerBlock) bool {
	if b.promised != 0 {
		p.conn.promised(b.promised)
		return true
	}

	status, err := strconv.Atoi(b.value(":status"))
	if status > http.StatusContinue && status < http.StatusOK {
		return false
	}
	if err == nil {
		p.conn.responded(b.stream, status)
	}
	if b.endStream {
		p.conn.ended(b.stream)
	}

	filters := conceal.Exchange{Site: p.conn.filters}
	b.rewrite(filters.FilterResponse)
	return true
}

func (p responsePolicy) noteFrame(frame http2.FrameHeader) {
	isLastData := frame.Type == http2.FrameData && frame.Flags.Has(http2.FlagDataEndStream)
	if isLastData || frame.Type == http2.FrameRSTStream {
		p.conn.ended(frame.StreamID)
	}
}

// value returns the first field of that name, or "".
func (b *headerBlock) value(name string) string {
	for _, field := range b.fields {
		if field.Name == name {
			return field.Value
		}
	}
	return ""
}

// set changes the fields of that name.
func (b *headerBlock) set(name, value string) {
	for i := range b.fields {
		if b.fields[i].Name == name {
			b.fields[i].Value = value
		}
	}
}

// rewrite lets filter change the fields other than pseudo-headers. The names keep their order.
func (b *headerBlock) rewrite(filter func(http.Header)) {
	var (
		fields []hpack.HeaderField
		names  []string
	)
	h := make(http.Header)
	for _, field := range b.fields {
		if field.IsPseudo() {
			fields = append(fields, field)
			continue
		}
		h.Add(field.Name, field.Value)
		names = append(names, http.CanonicalHeaderKey(field.Name))
	}

	filter(h)

	for _, name := range append(names, slices.Sorted(maps.Keys(h))...) {
		for _, value := range h[name] {
			fields = append(fields, hpack.HeaderField{Name: strings.ToLower(name), Value: value})
		}
		delete(h, name)
	}
	b.fields = fields
}

var (
	_ framePolicy = requestPolicy{}
	_ framePolicy = responsePolicy{}
)
