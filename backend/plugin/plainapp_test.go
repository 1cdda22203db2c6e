package plugin

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/test/testkit"
)

// plainApp returns a plugin that ends in http.Serve. It appends each query to its page, and saves that afterwards in
// $NOTES, or else in its state directory. Its versions are:
//
//	none     saves nothing
//	portless opens no port
//	stuck    saves nothing, and never returns
//	combined is one of several services
//	single   saves nothing, and fails beside another process, and returns only after another has failed beside it
func plainApp(version string) backend.Service {
	if version == "combined" {
		idle := backend.Listener(1, func(_ context.Context, ln net.Listener) error { return http.Serve(ln, nil) })
		return backend.Services(plainApp(""), backend.HTTP(2, http.NotFoundHandler()), idle)
	}
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		file := os.Getenv("NOTES")
		if version == "" && file == "" {
			file = testkit.Must(backend.StateDirectory(ctx)) + "/notes"
		}
		if version == "single" {
			address := fmt.Sprint("@", node.Destination().Base32())
			only, err := net.Listen("unix", address)
			if err != nil {
				testkit.Must(net.Dial("unix", address)).Close()
				return err
			}
			defer only.Close()
			defer only.Accept()
		}
		if version == "portless" {
			fmt.Println("migrating")
			sleep()
		}
		notes := new(plainNotes)
		notes.text, _ = os.ReadFile(file)

		if version == "stuck" {
			context.AfterFunc(ctx, func() { sleep() }) // keeps its port open
			defer sleep()                              // Accept fails if a stream arrives after the host's socket has gone
		}
		err := http.Serve(testkit.Must(node.Listen(webPort)), notes)
		if file == "" {
			return err
		}
		return errors.Join(err, os.WriteFile(file, notes.add(""), 0o600))
	})
}

// watchingApp is like plainApp, but a goroutine waits for its context. Its versions are:
//
//	background saves slowly in that goroutine
//	busy       is at other work when the stop begins, and then polls its context and saves
//	endless    never finishes writing in that goroutine
//	advised    ends a worker, closes its port as the log advises, and saves after http.Serve
//	fatal      saves slowly before it closes its server, and exits if that fails earlier
//	worker     only ends a worker, and saves after http.Serve
//	hidden     closes its server, and saves slowly at a path that the host does not know
func watchingApp(version string) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		file := strings.ReplaceAll(os.Getenv("HIDDEN"), "!", "/")
		if version != "hidden" {
			file = testkit.Must(backend.StateDirectory(ctx)) + "/notes"
		}
		notes := new(plainNotes)
		notes.text, _ = os.ReadFile(file)
		save := func() error { return os.WriteFile(file, notes.add(""), 0o600) }
		saveSlowly := func() error {
			time.Sleep(2 * graceful.PauseLimit)
			return save()
		}

		if version == "hidden" {
			return errors.Join(backend.HTTP(webPort, notes).Serve(ctx, node), saveSlowly())
		}
		server := &http.Server{Handler: notes}
		ln := testkit.Must(node.Listen(webPort))
		switch version {
		case "background":
			go func() {
				<-ctx.Done()
				saveSlowly()
			}()
			return server.Serve(ln)
		case "busy":
			go func() {
				for ctx.Err() == nil {
					time.Sleep(graceful.PauseLimit)
				}
				saveSlowly()
			}()
			return server.Serve(ln)
		case "endless":
			context.AfterFunc(ctx, func() {
				out := testkit.Must(os.Create(file))
				for range time.Tick(100 * time.Millisecond) {
					out.WriteString("more")
				}
			})
			return server.Serve(ln)
		case "advised":
			context.AfterFunc(ctx, func() { ln.Close() })
			fallthrough
		case "worker":
			go func() { <-ctx.Done() }()
			return errors.Join(server.Serve(ln), save())
		}

		go func() {
			if err := server.Serve(ln); err != http.ErrServerClosed {
				log.Fatal(err)
			}
		}()
		<-ctx.Done()
		return errors.Join(saveSlowly(), server.Close())
	})
}

type plainNotes struct {
	mu   sync.Mutex
	text []byte
}

func (n *plainNotes) add(word string) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.text = append(n.text, word...)
	return n.text
}

func (n *plainNotes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/accepted-work":
		w.(http.Flusher).Flush()
		fallthrough
	case "/work":
		fmt.Println("work has begun")
		<-r.Context().Done()
		time.Sleep(2 * graceful.PauseLimit)
	case "/stuck-feed":
		w.(http.Flusher).Flush()
		sleep()
	}
	w.Write(n.add(r.URL.RawQuery))
}

// feedApp returns a plugin without data that has the pages of plainApp. After its server has stopped, the version "fails"
// returns an error, "careless" saves with its canceled context, and "hangs" never returns.
func feedApp(version string) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		err := backend.HTTP(webPort, new(plainNotes)).Serve(ctx, node)
		switch version {
		case "fails":
			return errors.New("cannot save")
		case "careless":
			save := backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error { return fmt.Errorf("save: %w", ctx.Err()) })
			return backend.Services(save).Serve(ctx, node)
		case "hangs":
			sleep()
		}
		return err
	})
}
