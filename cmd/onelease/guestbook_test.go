package main

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/onelease/onelease/backend"
)

// guestbookVersion makes sitePlugin return the plugin of serveGuestbook.
const guestbookVersion = "guestbook"

// serveGuestbook responds with all posted entries, and saves them only at its stop. Its responses have $RELEASE as a
// header. With $SILENT it does not ask for its directory.
func serveGuestbook(ctx context.Context, node backend.Node) error {
	if os.Getenv("SILENT") == "" {
		if _, err := backend.StateDirectory(ctx); err != nil {
			return err
		}
	}
	path := filepath.Join(os.Getenv("STATE_DIRECTORY"), "entries")
	entries, _ := os.ReadFile(path)
	var mu sync.Mutex
	err := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodPost {
			entries = append(entries, r.URL.RawQuery+"\n"...)
		}
		w.Header().Set("Release", os.Getenv("RELEASE"))
		w.Write(entries)
	})).Serve(ctx, node)

	mu.Lock()
	defer mu.Unlock()
	return errors.Join(err, os.WriteFile(path, entries, 0o600))
}
