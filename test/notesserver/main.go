// Notesserver is an ordinary web server for the tests of the key command. It knows nothing of Onelease.
//
//	GET /          the file $FILES/index.html if there is $FILES, and then the notes; status 500 without that file
//	POST /?NOTE    adds a note to the file "journal" in the working directory
//	GET /size?N    N bytes
//	GET /exit      exits with 0
//
// It listens on the TCP address in $LISTEN, or else on $SOCKET.
package main

import (
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
)

func main() {
	network, address := "unix", os.Getenv("SOCKET")
	if tcp := os.Getenv("LISTEN"); tcp != "" {
		network, address = "tcp", tcp
	}
	ln, err := net.Listen(network, address)
	if err != nil {
		log.Fatal(err)
	}

	http.HandleFunc("/{$}", serveNotes)
	http.HandleFunc("/size", serveSize)
	http.HandleFunc("/exit", func(http.ResponseWriter, *http.Request) { os.Exit(0) })
	log.Fatal(http.Serve(ln, nil))
}

var journalMu sync.Mutex

func serveNotes(w http.ResponseWriter, r *http.Request) {
	journalMu.Lock()
	defer journalMu.Unlock()

	var page []byte
	var err error
	if files := os.Getenv("FILES"); files != "" {
		page, err = os.ReadFile(files + "/index.html")
	}
	if err == nil && r.Method == http.MethodPost {
		err = addNote(r.URL.RawQuery)
	}
	if err != nil {
		log.Print(err)
		w.WriteHeader(http.StatusInternalServerError)
		return
	}

	notes, _ := os.ReadFile("journal") // there is none before the first note
	w.Header().Set("Server", "notesserver")
	w.Write(append(page, notes...))
}

func addNote(note string) error {
	f, err := os.OpenFile("journal", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = f.WriteString(note + "\n")
	return err
}

var block [32 << 10]byte

func serveSize(w http.ResponseWriter, r *http.Request) {
	size, _ := strconv.Atoi(r.URL.RawQuery)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(size))
	for ; size > 0; size -= len(block) {
		w.Write(block[:min(size, len(block))])
	}
}
