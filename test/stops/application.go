// Package stops tests the rule of docs/stops.md through the commands: each reason for a stop, with each kind of
// application, and with each thing that can be in the way.
//
// This file is the application. It is also built with earlier releases, so it uses only the API of 0.9.
package stops

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
)

// These exceed what release 0.10 allowed. testdata/plugin.py has the same.
const (
	workTime = 10 * time.Second // from the reset of the handler's stream
	saveTime = 13 * time.Second
)

// An application appends a word to the file "journal" for each step. A request decides how its next stop goes.
type application struct {
	journal           string
	isSlow, isFailing atomic.Bool
}

// Serve runs the application.
func Serve(ctx context.Context, node backend.Node) error {
	return run(ctx, node, func(pages http.Handler) error { return backend.HTTP(80, pages).Serve(ctx, node) })
}

// ServePlain is like Serve, but ends in http.Serve.
func ServePlain(ctx context.Context, node backend.Node) error {
	return run(ctx, node, func(pages http.Handler) error {
		ln, err := node.Listen(80)
		if err != nil {
			return err
		}
		return http.Serve(ln, pages)
	})
}

func run(ctx context.Context, node backend.Node, serve func(pages http.Handler) error) error {
	dir, err := backend.StateDirectory(ctx)
	if err != nil {
		return err
	}
	a := &application{journal: filepath.Join(dir, "journal")}
	a.note("started")

	err = serve(a.pages(node))
	node.Logger().Warn("saving")
	return errors.Join(err, ctx.Err(), a.save())
}

func (a *application) pages(node backend.Node) http.Handler {
	mux := http.NewServeMux()
	handle := func(path string, f func(http.ResponseWriter, *http.Request)) {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			a.note("prepared")
			f(w, r)
		})
	}

	mux.HandleFunc("/{$}", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/fall-ill", func(http.ResponseWriter, *http.Request) { backend.ReportHealth(node, errors.New("ill")) })
	handle("/work", func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
		time.Sleep(workTime)
		a.note("worked")
	})
	handle("/stuck-feed", func(w http.ResponseWriter, _ *http.Request) {
		http.NewResponseController(w).Flush()
		select {}
	})
	handle("/stuck", func(http.ResponseWriter, *http.Request) { select {} })
	handle("/feed", func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	handle("/slow-save", func(http.ResponseWriter, *http.Request) { a.isSlow.Store(true) })
	handle("/failed-save", func(http.ResponseWriter, *http.Request) { a.isFailing.Store(true) })
	return mux
}

func (a *application) save() error {
	if a.isFailing.Load() {
		return errors.New("cannot save the notes")
	}
	if a.isSlow.Load() {
		time.Sleep(saveTime)
	}
	a.note("saved")
	return nil
}

func (a *application) note(word string) {
	file, err := os.OpenFile(a.journal, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	fmt.Fprintln(file, word)
}
