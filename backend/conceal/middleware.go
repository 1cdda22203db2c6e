package conceal

import (
	"io"
	"maps"
	"net/http"
)

// ServeHTTP serves the Site's handler behind the filters, for a server other than backend.HTTP. The handler must call
// WriteHeader exactly once, before it writes or flushes, and reaches all optional methods by http.ResponseController.
func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e := &Exchange{Site: s}
	filtered := r.Clone(e.Attach(r.Context()))
	if r.ContentLength < 0 {
		filtered.Trailer = make(http.Header)
		maps.Copy(filtered.Trailer, r.Trailer)
		filtered.Body = FilterBody(r, filtered.Trailer)
	}

	response := headerWriter{w, e}
	if refusal := e.FilterRequest(filtered); refusal != 0 {
		Refuse(response, refusal)
		return
	}
	s.handler.ServeHTTP(response, filtered)
	e.FilterTrailers(w.Header())
}

type headerWriter struct {
	http.ResponseWriter
	exchange *Exchange
}

func (w headerWriter) WriteHeader(status int) {
	w.exchange.FilterResponse(w.Header())
	w.ResponseWriter.WriteHeader(status)
}

func (w headerWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// FilterBody returns a replacement for r's body, which filters r's trailers as soon as net/http has read them. It also
// copies them to out, unless that is nil.
func FilterBody(r *http.Request, out http.Header) io.ReadCloser { return trailedBody{r.Body, r, out} }

type trailedBody struct {
	io.ReadCloser
	request *http.Request
	out     http.Header
}

func (b trailedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.filterTrailers()
	}
	return n, err
}

// Close may read the rest of the body.
func (b trailedBody) Close() error {
	err := b.ReadCloser.Close()
	b.filterTrailers()
	return err
}

func (b trailedBody) filterTrailers() {
	FilterRequestTrailers(b.request.Trailer)
	if b.out != nil {
		maps.Copy(b.out, b.request.Trailer)
	}
}

var _ http.Handler = (*Site)(nil)
