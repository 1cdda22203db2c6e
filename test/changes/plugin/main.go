// Command plugin serves one page for the tests of package changes, and stores what visitors post. Each version is a
// script that runs it with a port, the page's text, a defect, and whether it saves only at its stop.
//
// The text is also the format of its data, which it converts at its start: each note begins with it. The file "formats"
// has a line for each conversion.
package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
)

// A late defect follows the first request by defectDelay. That is within the probation, even if waiting visitors shorten
// it. A trial that requests no page gets it after defectTimeout.
const (
	defectDelay   = 400 * time.Millisecond
	defectTimeout = 4 * time.Second
)

var dir = os.Getenv("STATE_DIRECTORY")

func main() {
	port, err := strconv.ParseUint(os.Args[1], 10, 16)
	check(err)
	text, defect := os.Args[2], os.Args[3]
	home, _, _ := strings.Cut(dir, "/state/")
	savesAtStop := os.Args[4] == "true"
	var unsaved memory
	store, receipt := unsaved.add, "stored"+inMemory
	if !savesAtStop {
		convert(text)
		store = func(line string) { appendLine("notes", line) }
		receipt = "stored"
	}

	late := time.AfterFunc(defectTimeout, func() {
		switch defect {
		case "plugin exits on probation":
			log.Fatal(defect)
		case "plugin kills its host":
			killHost(home)
		}
	})
	noteRequest := sync.OnceFunc(func() { late.Reset(defectDelay) })
	if defect == "plugin does not start" {
		log.Fatal(defect)
	}
	service := backend.HTTP(uint16(port), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		noteRequest()
		switch {
		case !savesAtStop && format() != text:
			http.Error(w, "the data has the format "+format(), http.StatusInternalServerError)
		case r.Method == http.MethodPost:
			store(text + " " + r.URL.RawQuery)
			io.WriteString(w, receipt)
		case defect == "plugin answers 500":
			http.Error(w, text, http.StatusInternalServerError)
		default:
			io.WriteString(w, text)
		}
	}))
	if savesAtStop {
		service = unsaved.around(service, text)
	}
	backend.Serve(service)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func lines(name string) []string {
	content, _ := os.ReadFile(filepath.Join(dir, name))
	return strings.FieldsFunc(string(content), func(r rune) bool { return r == '\n' })
}

func appendLine(name, line string) {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	check(err)
	defer f.Close()
	_, err = fmt.Fprintln(f, line)
	check(err)
}

func format() string {
	all := append([]string{""}, lines("formats")...)
	return all[len(all)-1]
}

// convert drops the notes of any other format than the stored one, as a real conversion would not find them.
func convert(to string) {
	from := format()
	if from == to {
		return
	}
	var notes []byte
	for _, line := range lines("notes") {
		if note, ok := strings.CutPrefix(line, from+" "); ok {
			notes = fmt.Appendln(notes, to, note)
		}
	}
	check(os.WriteFile(filepath.Join(dir, "notes"), notes, 0o600))
	appendLine("formats", to)
}

// killHost kills the parent process, provided that it is the one that the test has started in home.
func killHost(home string) {
	started, _ := os.ReadFile(filepath.Join(home, "pid"))
	parent := os.Getppid()
	if !bytes.Equal(started, []byte(strconv.Itoa(parent))) {
		return
	}
	if host, err := os.FindProcess(parent); err == nil {
		host.Kill()
	}
}
