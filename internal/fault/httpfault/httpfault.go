// Package httpfault reports the panics of Onelease's own HTTP handlers like its other bugs. net/http would
// write them to the server's error log, among the mistakes of clients, and often at debug level.
//
//	server := &http.Server{Handler: httpfault.Handler(mux, logger)}
package httpfault

import (
	"log/slog"
	"net/http"

	"github.com/onelease/onelease/internal/fault"
)

// Handler returns a handler that calls next. If next panics, it records that and aborts the response.
func Handler(next http.Handler, log *slog.Logger) http.Handler {
	var faults fault.Log
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			switch v := recover(); v {
			case nil:
				return
			case http.ErrAbortHandler:
			default:
				faults.Note(log, v, "one HTTP request is aborted")
			}
			panic(http.ErrAbortHandler)
		}()
		next.ServeHTTP(w, r)
	})
}
