package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
)

// inMemory identifies this process in its receipts, and in the log once it has saved.
var inMemory = " in memory " + rand.Text()

// A memory holds the notes of a plugin that writes no file until it stops.
type memory struct {
	mu    sync.Mutex
	notes []byte
}

func (m *memory) add(line string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.notes = fmt.Appendln(m.notes, line)
}

func (m *memory) content() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.notes
}

// around returns a service that loads and converts the notes, runs another service, and saves them.
func (m *memory) around(service backend.Service, format string) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		dir, err := backend.StateDirectory(ctx)
		check(err)
		for _, line := range lines("notes") {
			_, note, _ := strings.Cut(line, " ")
			m.add(format + " " + note)
		}
		go m.show()

		err = service.Serve(ctx, node)
		check(os.WriteFile(filepath.Join(dir, "notes"), m.content(), 0o600))
		log.Print("saved what was", inMemory)
		return err
	})
}

// show lets the test read the notes, on an abstract socket that is named after the directory.
func (m *memory) show() {
	ln, err := net.Listen("unix", "@"+dir)
	for err != nil { // an earlier process still runs
		time.Sleep(10 * time.Millisecond)
		ln, err = net.Listen("unix", "@"+dir)
	}
	for {
		conn, err := ln.Accept()
		check(err)
		conn.Write(m.content())
		conn.Close()
	}
}
