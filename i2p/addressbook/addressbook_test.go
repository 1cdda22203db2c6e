package addressbook

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func line(name string, dest i2p.Destination) string { return name + "=" + dest.Base64() + "\n" }

func checkLookup(t *testing.T, b *Book, name string, want i2p.Destination) {
	t.Helper()
	if got, ok := b.Lookup(t.Context(), name, findNothing); got != want || ok == want.IsZero() {
		t.Errorf("Lookup(%s) = %v, %v; want %v", name, got, ok, want)
	}
}

func javaLines(t testing.TB) (add, change string) {
	text, err := os.ReadFile("testdata/java.txt")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(text), "\n")
	return lines[1], lines[2]
}

func TestSignedCommandsOfJava(t *testing.T) {
	add, change := javaLines(t)
	first, err := parseEntry(add)
	second, err2 := parseEntry(change)
	if err := errors.Join(err, err2); err != nil || second.replaces != first.dest || second.dest == first.dest {
		t.Fatalf("entries = %+v, %+v, error %v; want the second to replace the first", first, second, err)
	}
	for _, forged := range []string{"x" + add, "x" + change, add + "#date=1", add + "#sig=AAAA"} {
		if _, err := parseEntry(forged); err == nil {
			t.Errorf("forged entry %.20s...%s was accepted", forged, forged[len(forged)-20:])
		}
	}
	names := map[string]i2p.Destination{}
	if !first.addTo(names) || !second.addTo(names) || first.addTo(names) || names["moved.i2p"] != second.dest {
		t.Error("want the name to move to the new Destination and stay there")
	}
	if second.addTo(map[string]i2p.Destination{"moved.i2p": testkit.Keys(t).Destination}) {
		t.Error("changedest replaced a Destination that had not signed it")
	}

	// The new Destination cannot sign for the old one.
	thief := testkit.Keys(t)
	text := fmt.Sprintf("moved.i2p=%s#!action=changedest#olddest=%s", thief.Destination.Base64(), first.dest.Base64())
	for _, key := range []string{"#oldsig=", "#sig="} {
		sig, _ := thief.Sign([]byte(text))
		text += key + i2p.Base64.EncodeToString(sig)
	}
	if _, err := parseEntry(text); err == nil || !strings.HasPrefix(err.Error(), "oldsig") {
		t.Errorf("forged changedest: error = %v, want an invalid oldsig", err)
	}
}

func TestRegistration(t *testing.T) {
	keys := testkit.Keys(t)
	text, err := Registration("Shop.I2P", keys)
	if e, parseErr := parseEntry(text); err != nil || parseErr != nil || e.name != "shop.i2p" || e.dest != keys.Destination || !strings.Contains(text, "#!sig=") {
		t.Errorf("Registration = %q, %v, parse error %v; want a signed entry for shop.i2p", text, err, parseErr)
	}
	for _, name := range []string{"shop", "shop.com", ".i2p", "a..i2p", "-a.i2p", "my--site.i2p", "xn--a.b--c.i2p", "a=b.i2p", "my.router.i2p", keys.Destination.Base32(), strings.Repeat("a", 64) + ".i2p"} {
		if _, err := Registration(name, keys); err == nil {
			t.Errorf("Registration(%q) succeeded, want an error", name)
		}
	}
}

func TestHostsFiles(t *testing.T) {
	a, b, dir := testkit.Keys(t).Destination, testkit.Keys(t).Destination, t.TempDir()
	notepad := "\ufeff# mine\r\nOne.i2p = " + a.Base64() + " # a comment\r\nbroken\r\n"
	first := testkit.WriteFile(t, filepath.Join(dir, "first.txt"), notepad, 0o600)
	second := testkit.WriteFile(t, filepath.Join(dir, "second.txt"), line("one.i2p", b)+line("two.i2p", b)+line("two.i2p", a), 0o600)
	var log logtest.Buffer
	book, err := Open(Names{Hosts: []string{first, second}}, nil, nil, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	defer book.Close()
	checkLookup(t, book, "ONE.i2p.alt", a)
	checkLookup(t, book, "two.i2p", b)
	checkLookup(t, book, "three.i2p", i2p.Destination{})
	if !strings.Contains(log.String(), "line 3") {
		t.Errorf("the invalid line is not logged:\n%s", log.String())
	}

	testkit.WriteFile(t, first, line("three.i2p", a), 0o600)
	checkLookup(t, book, "three.i2p", a)
	checkLookup(t, book, "one.i2p", b)
	testkit.WriteFile(t, first, "<html>", 0o600)
	checkLookup(t, book, "three.i2p", a)
	os.Remove(first)
	checkLookup(t, book, "three.i2p", a)
	if n := strings.Count(log.String(), "cannot read hosts file"); n != 1 {
		t.Errorf("logged %d warnings about the unreadable file, want 1:\n%s", n, log.String())
	}
}

func TestBadSettings(t *testing.T) {
	dir := t.TempDir()
	mine, feed := testkit.WriteFile(t, filepath.Join(dir, "mine.txt"), "my notes", 0o600), []string{"http://feed.i2p/"}
	for want, c := range map[string]Names{
		"missing.txt":      {Hosts: []string{filepath.Join(dir, "missing.txt")}},
		"no valid entry":   {Hosts: []string{mine}},
		"over I2P only":    {Subscriptions: []string{"http://example.com/hosts.txt"}},
		"want http://":     {Subscriptions: []string{"https://feed.i2p/"}},
		"without a user":   {Subscriptions: []string{"http://me:secret@feed.i2p/"}},
		"has no effect":    {HostsCache: mine},
		"be overwritten":   {Subscriptions: feed, HostsCache: mine},
		"no such file or ": {Subscriptions: feed, HostsCache: filepath.Join(dir, "missing", "cache.txt")},
	} {
		if _, err := Open(c, nil, nil, slog.Default()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("Open(%+v) error = %v, want %q", c, err, want)
		}
	}
}

// feeds is an in-memory web server that answers at every address.
type feeds struct {
	ln  *memconn.Listener
	log logtest.Buffer

	mu            sync.Mutex
	handler       http.HandlerFunc
	dialed        []string
	opened, alive int // transient Destinations
}

func newFeeds(t *testing.T) *feeds {
	f := &feeds{ln: memconn.Listen("feeds")}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		handler := f.handler
		f.mu.Unlock()
		handler(w, r)
	})}
	go server.Serve(f.ln)
	t.Cleanup(func() { server.Close() })
	return f
}

func (f *feeds) handle(h http.HandlerFunc) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handler = h
}

func (f *feeds) serve(text string) {
	f.handle(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) })
}

func (f *feeds) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	f.mu.Lock()
	f.dialed = append(f.dialed, address)
	f.mu.Unlock()
	return f.ln.Dial(ctx)
}

func (f *feeds) count(opened, alive int) (int, int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opened, f.alive = f.opened+opened, f.alive+alive
	return f.opened, f.alive
}

func (f *feeds) open(t *testing.T, c Names) *Book {
	book, err := Open(c, nil, func(context.Context) (Dialer, func(), error) {
		f.count(1, 1)
		return f, func() { f.count(0, -1) }, nil
	}, slog.New(slog.NewTextHandler(&f.log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(book.Close)
	return book
}

func TestFeedWithByteOrderMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, dest := newFeeds(t), testkit.Keys(t).Destination
		f.serve("\ufeff" + line("first.i2p", dest) + line("second.i2p", dest))
		book := f.open(t, Names{Subscriptions: []string{"http://" + dest.Base32() + "/hosts.txt"}})
		defer book.Close()
		checkLookup(t, book, "first.i2p", dest)
	})
}

func TestSubscriptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, server, dir := testkit.Keys(t).Destination, testkit.Keys(t).Destination, testkit.Keys(t).Destination, t.TempDir()
		config := Names{
			Hosts:         []string{testkit.WriteFile(t, filepath.Join(dir, "hosts.txt"), line("feed.i2p", server)+line("mine.i2p", a), 0o600)},
			Subscriptions: []string{"http://feed.i2p/hosts.txt"}, HostsCache: filepath.Join(dir, "cache.txt"),
		}
		f := newFeeds(t)
		f.serve(line("one.i2p", a) + line("mine.i2p", b) + line("router.i2p", b))
		book := f.open(t, config)
		checkLookup(t, book, "one.i2p", a) // waits for the first fetch
		checkLookup(t, book, "mine.i2p", a)
		checkLookup(t, book, "router.i2p", i2p.Destination{})
		if f.dialed[0] != server.Base32()+":80" {
			t.Errorf("dialed %v, want the feed's b32 address first", f.dialed)
		}

		f.serve(line("one.i2p", b) + line("two.i2p", b))
		time.Sleep(16 * time.Hour)
		checkLookup(t, book, "one.i2p", a) // a feed cannot redirect a known name
		checkLookup(t, book, "two.i2p", b)
		if opened, alive := f.count(0, 0); opened != 2 || alive != 0 {
			t.Errorf("opened %d Destinations and %d are still open, want 2 and 0", opened, alive)
		}
		book.Close()

		// After a restart the cache answers, and a failing feed is retried with backoff.
		f.handle(http.NotFound)
		book = f.open(t, config)
		checkLookup(t, book, "two.i2p", b)
		time.Sleep(time.Hour)
		if opened, _ := f.count(0, 0); opened < 2+5 || opened > 2+9 {
			t.Errorf("%d attempts in an hour, want 5 to 9", opened-2)
		}
		f.serve(line("three.i2p", a))
		time.Sleep(2 * time.Hour)
		checkLookup(t, book, "three.i2p", a)
	})
}

func TestBadFeeds(t *testing.T) {
	valid := line("one.i2p", testkit.Keys(t).Destination)
	for want, handler := range map[string]http.HandlerFunc{
		"larger than 16 MiB": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
			_, err := io.WriteString(z, valid)
			for blank := []byte(strings.Repeat("\n", 1<<16)); err == nil; {
				_, err = z.Write(blank)
			}
		},
		"unexpected EOF": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100000")
			io.WriteString(w, valid)
		},
		"not a hosts.txt": func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<html>") },
		"deadline":        func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFeeds(t)
			f.handle(handler)
			checkLookup(t, f.open(t, Names{Subscriptions: []string{"http://feed.i2p/secret"}}), "one.i2p", i2p.Destination{})
			if log := f.log.String(); !strings.Contains(log, want) || strings.Contains(log, "secret") {
				t.Errorf("want %q in the log:\n%s", want, log)
			}
		})
	}
}

func TestSubscribedNamesAreBounded(t *testing.T) {
	dest := testkit.Keys(t).Destination
	entries := make([]entry, maxSubscribed+7)
	for i := range entries {
		entries[i] = entry{name: fmt.Sprint(i, ".i2p"), dest: dest}
	}
	b := Book{subscribed: map[string]i2p.Destination{}}
	if changed, dropped := b.merge(entries); changed != maxSubscribed || dropped != 7 {
		t.Errorf("merge added %d and dropped %d entries, want maxSubscribed and 7", changed, dropped)
	}
}

// FuzzParseHosts checks that every entry survives a round trip through the cache file.
func FuzzParseHosts(f *testing.F) {
	add, change := javaLines(f)
	f.Add(add + "\r\n" + change)
	f.Add("#!action=remove\n=\na.i2p=AAAA#!#=#")
	f.Fuzz(func(t *testing.T, text string) {
		entries, _ := parseHosts(text)
		for _, e := range entries {
			if again, err := parseHosts(line(e.name, e.dest)); err != nil || len(again) != 1 || again[0].name != e.name || again[0].dest != e.dest {
				t.Errorf("round trip of %q = %v, %v; want the same entry", e.name, again, err)
			}
		}
	})
}
