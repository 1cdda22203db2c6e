//go:build linux

package wan

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"image"
	"image/png"
	"math/rand/v2"
	"net/http"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// The parts of the generated page, with their sizes in kB before compression. They are those of a
// light forum or code host.
var (
	styleSizes  = []int{45, 15}
	scriptSizes = []int{90, 40, 20}
	imageSizes  = []int{3, 3, 4, 5, 6, 8, 10, 12, 15, 20, 25, 30}
)

const htmlSize = 40 * kB

// pageParts is the number of files that the page's HTML refers to.
var pageParts = len(styleSizes) + len(scriptSizes) + len(imageSizes)

// A pageFile is the HTML of the page, or one of its parts.
type pageFile struct {
	contentType, cacheControl string
	body, gzipped             []byte // gzipped is nil for an image
}

// The HTML is never cached. Styles and scripts are, as if their names had a version, and images are
// revalidated.
const (
	neverCached  = "no-store"
	alwaysCached = "max-age=31536000"
	revalidated  = "no-cache"
)

// reportLoad reports to the embedding page when the load event came, and how many parts had arrived.
const reportLoad = `<script>addEventListener("load", () => parent.postMessage({
  seconds: performance.now() / 1000,
  parts: window.scripts + [...document.styleSheets].filter(s => s.cssRules.length > 0).length +
    [...document.images].filter(i => i.naturalWidth > 0).length,
}, "*"));
window.scripts = 0;
</script>
`

// pageFiles returns the files of the page by name.
var pageFiles = sync.OnceValue(func() map[string]pageFile {
	random := rand.New(rand.NewPCG(1, 1))
	files := map[string]pageFile{}
	html := "<!doctype html><title>A page</title>" + reportLoad
	for i, size := range styleSizes {
		name := fmt.Sprintf("style%d.css", i)
		files[name] = textFile("text/css", alwaysCached, fill(random, size*kB, ".%s>.%s{color:var(--%s);margin:0 auto}\n"))
		html += fmt.Sprintf("<link rel=stylesheet href=%s>\n", name)
	}
	for i, size := range scriptSizes {
		name := fmt.Sprintf("script%d.js", i)
		files[name] = textFile("text/javascript", alwaysCached, "window.scripts++;\n"+fill(random, size*kB, "function f%s(e){return e.%s.%s&&%s.%s(e.%s)}\n"))
		html += fmt.Sprintf("<script defer src=%s></script>\n", name)
	}
	for i, size := range imageSizes {
		name := fmt.Sprintf("image%d.png", i)
		files[name] = pageFile{contentType: "image/png", cacheControl: revalidated, body: noiseImage(size * kB)}
		html += fmt.Sprintf("<img src=%s>\n", name)
	}
	html += fill(random, htmlSize, `<li><a href="/t/%s">%s %s %s %s</a></li>`+"\n")
	files[plainPage] = textFile("text/html", neverCached, html)
	return files
})

// fill repeats a line up to the given size, with a word for each %s. As in real text, a few words are
// common and many are rare.
func fill(random *rand.Rand, size int, line string) string {
	const vocabulary, consonants, vowels = 4000, "bcdfghklmnprstvw", "aeiou"
	ranks := rand.NewZipf(random, 1.1, 4, vocabulary)
	var text strings.Builder
	for text.Len() < size {
		words := make([]any, strings.Count(line, "%s"))
		for i := range words {
			letters, word := rand.New(rand.NewPCG(ranks.Uint64(), 2)), ""
			for range 2 + letters.IntN(3) {
				word += string(consonants[letters.IntN(len(consonants))]) + string(vowels[letters.IntN(len(vowels))])
			}
			words[i] = word
		}
		fmt.Fprintf(&text, line, words...)
	}
	return text.String()
}

func textFile(contentType, cacheControl, text string) pageFile {
	var gzipped bytes.Buffer
	w := gzip.NewWriter(&gzipped)
	w.Write([]byte(text))
	w.Close()
	return pageFile{contentType, cacheControl, []byte(text), gzipped.Bytes()}
}

// noiseImage returns an incompressible PNG of about the given size.
func noiseImage(size int) []byte {
	const width = 200
	picture := image.NewGray(image.Rect(0, 0, width, size/width))
	copy(picture.Pix, content)
	var file bytes.Buffer
	if err := png.Encode(&file, picture); err != nil {
		panic(err)
	}
	return file.Bytes()
}

// pagePrefix begins the paths of the page's files: /page/VISIT/NAME. A browser's cache is empty for a
// new VISIT.
const pagePrefix = "/page/"

// The names of the page's two forms.
const (
	plainPage = "index.html"
	portsPage = "ports.html"
)

// pageWithPorts returns the page with its images on ports 81 and 82, to each of which a browser opens six
// more connections.
func pageWithPorts(host, dir string) pageFile {
	html := string(pageFiles()[plainPage].body)
	for i := range imageSizes {
		html = strings.Replace(html, "<img src=image", fmt.Sprintf("<img src=http://%s:%d%simage", host, 81+i%2, dir), 1)
	}
	return textFile("text/html", neverCached, html)
}

// servePage serves a file of the page, and compresses text if compress is set.
func servePage(w http.ResponseWriter, r *http.Request, compress bool) {
	dir, name := path.Split(r.URL.Path)
	file, ok := pageFiles()[name]
	if name == portsPage {
		file, ok = pageWithPorts(r.Host, dir), true
	}
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", file.contentType)
	w.Header().Set("Cache-Control", file.cacheControl)
	w.Header().Set("Etag", `"1"`)
	body := file.body
	if compress && file.gzipped != nil && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("Content-Length", fmt.Sprint(len(file.gzipped)))
		body = file.gzipped
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}

// TestPageIsAsCompressibleAsRealOnes checks the generated text against the range of real pages, styles
// and scripts. A page of Gitea shrinks 3.4 times.
func TestPageIsAsCompressibleAsRealOnes(t *testing.T) {
	for name, file := range pageFiles() {
		if file.gzipped == nil {
			testkit.Must(png.Decode(bytes.NewReader(file.body)))
			continue
		}
		factor := float64(len(file.body)) / float64(len(file.gzipped))
		if factor < 3 || factor > 7 {
			t.Errorf("%s shrinks %.1f times, want 3 to 7", name, factor)
		}
		t.Logf("%s: %d bytes, %d compressed", name, len(file.body), len(file.gzipped))
	}
}
