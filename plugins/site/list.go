package site

import (
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"unicode/utf8"
)

var listing = template.Must(template.New("list").Parse(`<!doctype html>
<meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>{{.Path}}</title>
<h1>{{.Path}}</h1>
<table>
{{if .Up}}<tr><td><a href="../">../</a><td>
{{end}}{{range .Files}}<tr><td><a href="{{.Link}}">{{.Name}}</a><td>{{.Size}}
{{end}}</table>
`))

// A listEntry is one file in a directory listing. It has no modification time.
type listEntry struct{ Name, Link, Size string }

// list responds with a directory listing.
func (h *handler) list(w http.ResponseWriter, r *http.Request, root *os.Root, dir string) error {
	opened, err := root.Open(dir)
	if err != nil {
		return err
	}
	defer opened.Close()
	entries, err := opened.ReadDir(-1)
	if err != nil {
		return err
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	page := struct {
		Path  string
		Up    bool
		Files []listEntry
	}{Path: readable(r.URL.Path), Up: dir != "."}
	for _, e := range entries {
		name, ok := h.fileName(&url.URL{Path: r.URL.Path + e.Name()})
		if !ok {
			continue // a request for it would fail
		}
		// Secrets, and links that lead out of the root, are not listed.
		info, err := statPublic(root, name)
		if err != nil {
			continue
		}
		if f, ok := newListEntry(e.Name(), info); ok {
			page.Files = append(page.Files, f)
		}
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-cache")
	if r.Method == http.MethodHead {
		return nil
	}
	if err := listing.Execute(w, page); err != nil {
		h.log.Debug("cannot send directory listing", "err", err)
	}
	return nil
}

func newListEntry(name string, info fs.FileInfo) (listEntry, bool) {
	switch {
	case info.IsDir():
		name += "/"
		return listEntry{Name: readable(name), Link: (&url.URL{Path: name}).String()}, true
	case info.Mode().IsRegular():
		return listEntry{readable(name), (&url.URL{Path: name}).String(), formatSize(info.Size())}, true
	}
	return listEntry{}, false
}

// readable returns a file name for display. A name that is not UTF-8 is decoded as Latin-1, which
// is common in old archives.
func readable(name string) string {
	if utf8.ValidString(name) {
		return name
	}
	var b strings.Builder
	for i := range len(name) {
		b.WriteRune(rune(name[i]))
	}
	return b.String()
}

// formatSize formats a size in bytes with a binary unit.
func formatSize(n int64) string {
	f, unit := float64(n), "B"
	for _, unit = range []string{"B", "KiB", "MiB", "GiB", "TiB"} {
		if f < 1000 {
			break
		}
		if unit != "TiB" {
			f /= 1024
		}
	}
	return fmt.Sprintf("%.3g %s", f, unit)
}
