package download

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const (
	ranges = "Accept-Ranges: bytes\r\n"
	tag    = "ETag: \"a\"\r\n"

	get  = "GET /file HTTP/1.1\r\nHost: site\r\n\r\n"
	file = "HTTP/1.1 200 OK\r\n" + ranges + tag + "Content-Length: 2000000\r\n\r\n"
	page = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"
)

// with adds a field to a header.
func with(header, field string) string {
	return strings.TrimSuffix(header, "\r\n") + field + "\r\n\r\n"
}

// watch passes reads and writes by turns, in pieces of the given size, and returns the last write's result.
func watch(size int, turns ...string) (body *Body) {
	var w Watcher
	for i, turn := range turns {
		for piece := range slices.Chunk([]byte(turn), size) {
			if i%2 == 0 {
				w.NoteRead(piece)
			} else {
				body = w.NoteWrite(piece)
			}
		}
	}
	return body
}

func TestWatcherFindsDownloads(t *testing.T) {
	whole := file + strings.Repeat("x", 2_000_000)
	for name, turns := range map[string][]string{
		"plain":            {get, file},
		"HTTP/1.0":         {"GET / HTTP/1.0\r\n\r\n", "HTTP/1.0 200 OK\r\naccept-ranges:Bytes\r\netag:\"a\"\r\ncontent-length:2000000\r\n\r\n"},
		"range":            {with(get, "Range: bytes=5-"), "HTTP/1.1 206 Partial Content\r\n" + tag + "Content-Length: 1048576\r\n\r\n"},
		"no-cache":         {with(get, "Cache-Control: no-cache"), with(file, "Cache-Control: no-cache")},
		"empty body":       {with(get, "Content-Length: 0"), file},
		"after a page":     {get, page, get, file},
		"after a POST":     {"POST / HTTP/1.1\r\nContent-Length: 9000\r\n\r\n" + strings.Repeat("x", 9000), page, get, file},
		"after a download": {get, whole, get, file},
	} {
		turns[len(turns)-1] += "abc"
		for _, size := range []int{1, 7, 1 << 30} {
			if body := watch(size, turns...); body == nil || body.Written != 3 || string(body.request) != turns[len(turns)-2] {
				t.Errorf("%s, in pieces of %d: body = %+v, want a download of the last request with 3 bytes", name, size, body)
			}
		}
	}
}

func TestWatcherIgnoresOtherExchanges(t *testing.T) {
	for name, turns := range map[string][]string{
		"HEAD":                {"HEAD /file HTTP/1.1\r\n\r\n", file},
		"POST":                {"POST /file HTTP/1.1\r\n\r\n", file},
		"GET with a body":     {with(get, "Content-Length: 5"), file},
		"GET with chunks":     {with(get, "Transfer-Encoding: chunked"), file},
		"two requests":        {get + get, file},
		"unfinished request":  {strings.TrimSuffix(get, "\r\n"), file},
		"long request":        {with(get, "Cookie: "+strings.Repeat("x", MaxRequest)), file},
		"no-store request":    {with(get, "Cache-Control: no-store"), file},
		"no-store response":   {get, with(with(file, "Cache-Control: private"), "CACHE-CONTROL: NO-STORE")},
		"short body":          {get, strings.Replace(file, "2000000", "1048575", 1)},
		"no ranges":           {get, strings.Replace(file, ranges, "", 1)},
		"ranges refused":      {get, strings.Replace(file, "bytes", "none", 1)},
		"no tag":              {get, strings.Replace(file, tag, "", 1)},
		"weak tag":            {get, strings.Replace(file, `"a"`, `W/"a"`, 1)},
		"empty tag":           {get, strings.Replace(file, `"a"`, `""`, 1)},
		"tag without quotes":  {get, strings.Replace(file, `"a"`, `abc`, 1)},
		"two tags":            {get, with(file, `ETag: "b"`)},
		"range without a tag": {get, "HTTP/1.1 206 Partial Content\r\nContent-Length: 2000000\r\n\r\n"},
		"no length":           {get, "HTTP/1.1 200 OK\r\n" + ranges + tag + "\r\n"},
		"two lengths":         {get, with(file, "Content-Length: 3000000")},
		"chunks":              {get, with(file, "Transfer-Encoding: chunked")},
		"error":               {get, strings.Replace(file, "200", "404", 1)},
		"long header":         {get, with(file, "X: "+strings.Repeat("x", maxHeader))},
		"too long a body":     {get, file + strings.Repeat("x", 2_000_001)},
		"within a page":       {get, page + file},
		"within CONNECT":      {"CONNECT host:80 HTTP/1.1\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n", get, file},
		"within a WebSocket":  {get, "HTTP/1.1 101 Switching Protocols\r\n\r\n", get, file},
		"within SOCKS":        {"\x05\x01\x00", "\x05\x00", get, file},
		"after a greeting":    {"", "220 ready\r\n", get, file},
		"another response":    {get, strings.Replace(file, "HTTP/1.1", "ICY", 1)},
		"absurd length":       {get, strings.Replace(file, "2000000", "99999999999999999999", 1)},
		"after a long header": {get, with(file, "X: "+strings.Repeat("x", maxHeader)), get, file},
		"one byte too long":   {with(get, "X: "+strings.Repeat("x", MaxRequest+1-len(with(get, "X: ")))), file},
		"another protocol":    {"GET file\r\n\r\n", file},
	} {
		for _, size := range []int{7, 1 << 30} {
			if body := watch(size, turns...); body != nil {
				t.Errorf("%s, in pieces of %d: found a download, want none", name, size)
			}
		}
	}
}

// TestWatcherFollowsTheBody has writes and reads that must not end a download.
func TestWatcherFollowsTheBody(t *testing.T) {
	var w Watcher
	w.NoteRead([]byte(get))
	buffer := []byte(file[:20])
	w.NoteWrite(buffer)
	clear(buffer) // a service may reuse it
	body := w.NoteWrite([]byte(file[20:]))

	w.NoteRead([]byte(get)) // the visitor's next request
	w.NoteWrite(make([]byte, 2_000_000))
	if got := w.NoteWrite(nil); body == nil || got != body || !body.IsComplete() {
		t.Errorf("body = %+v, and at first %+v; want one, and complete", got, body)
	}
}

// TestWatcherGivesUp checks that an heir waits no longer for a header that cannot come.
func TestWatcherGivesUp(t *testing.T) {
	for _, response := range []string{"SSH-2.0", "HTTP/1.1 200 " + strings.Repeat("x", maxHeader)} {
		var w Watcher
		w.NoteRead([]byte(get))
		w.NoteWrite([]byte(response))
		if w.AwaitsResponse() {
			t.Errorf("a response is still awaited after %.20q", response)
		}
	}
}

func TestParseCheckpoint(t *testing.T) {
	valid := Checkpoint{Progress: Progress{FirstSeq: 2, FirstOffset: 1, SegmentSize: 1000}}
	valid.Cover(watch(100, get, file+"abc"))
	if got, err := ParseCheckpoint(valid.Bytes()); err != nil || got.Length != 2_000_000 || string(got.Request) != get {
		t.Errorf("ParseCheckpoint = %+v, %v; want the body's length and request", got, err)
	}

	for name, damage := range map[string]func(*Checkpoint){
		"negative offset":      func(c *Checkpoint) { c.FirstOffset = -1 },
		"nothing covered":      func(c *Checkpoint) { c.FirstOffset = c.Covered },
		"more than the body":   func(c *Checkpoint) { c.Covered = c.Length + 1 },
		"segments of no bytes": func(c *Checkpoint) { c.SegmentSize = 0 },
		"POST":                 func(c *Checkpoint) { c.Request = []byte("POST / HTTP/1.1\r\n\r\n") },
	} {
		c := valid
		damage(&c)
		if _, err := ParseCheckpoint(c.Bytes()); err == nil {
			t.Errorf("%s: ParseCheckpoint succeeds, want an error", name)
		}
	}
	for size := range len(valid.Bytes()) {
		if _, err := ParseCheckpoint(valid.Bytes()[:size]); err == nil {
			t.Errorf("ParseCheckpoint of the first %d bytes succeeds, want an error", size)
		}
	}
}

func TestCheckpointComparesTheStatus(t *testing.T) {
	var c Checkpoint
	c.Cover(watch(100, get, file+"abc"))
	if c.Matches(watch(100, get, strings.Replace(file, "200", "206", 1)+"abc")) {
		t.Error("a part of a file matches a whole one")
	}
}

// TestCheckpointMatchesOnlyTheSameBytes also checks the fields that say which bytes those are.
func TestCheckpointMatchesOnlyTheSameBytes(t *testing.T) {
	part := func(first string) string {
		return with(strings.Replace(file, "200", "206", 1), "Content-Range: bytes "+first+"/9000000") + "abc"
	}
	var c Checkpoint
	c.Cover(watch(100, get, part("0-1999999")))
	for response, want := range map[string]bool{
		part("0-1999999"):       true,
		part("0-1999999") + "d": false,
		strings.Replace(part("0-1999999"), "abc", "abd", 1): false,
		part("1-2000000"): false,
		file + "abc":      false,
	} {
		if got := c.Matches(watch(3, get, response)); got != want {
			t.Errorf("Matches(%q) = %v, want %v", response, got, want)
		}
	}
}

// TestCheckpointComparesTags checks that only the fields which identify the content count.
func TestCheckpointComparesTags(t *testing.T) {
	untagged := strings.Replace(file, tag, "", 1)
	part := with(strings.Replace(untagged, "200", "206", 1), "Content-Range: bytes 0-1999999/9000000")
	for _, test := range []struct {
		header, first, second string
		want                  bool
	}{
		{untagged, `ETag: "xs4u-Z"`, `ETag: "xs4u-Z"`, true},
		{untagged, `ETag: "xs4u-Z"`, `ETag: "AQTQ-c"`, false},
		{part, `ETag: "xs4u-Z"`, `ETag: "AQTQ-c"`, false},
		{file, "Repr-Digest: sha-256=:a:", "Repr-Digest: sha-256=:b:", false},
		{untagged, `ETag: "6553f100-1e8480"`, `ETag: "6553f1ff-1e8480"`, false},              // nginx
		{part, `ETag: "895440-60a24181e4000"`, `ETag: "895440-60a24181e4fff"`, false},        // Apache
		{untagged, `ETag: "1700000000.0-2000000-123"`, `ETag: "17000.5-2000000-456"`, false}, // Flask
		{file, "Last-Modified: Sun, 03 Jan 2027 00:00:00 GMT", "Set-Cookie: a=b", true},
	} {
		var c Checkpoint
		c.Cover(watch(100, get, with(test.header, test.first)+"abc"))
		if got := c.Matches(watch(100, get, with(test.header, test.second)+"abc")); got != test.want {
			t.Errorf("a response with %s matches one with %s: %v, want %v", test.second, test.first, got, test.want)
		}
	}
}

func TestCheckpointCoversWholeSegments(t *testing.T) {
	for covered, want := range map[int64]uint32{100: 7, 1099: 7, 1100: 8, 3599: 10, 3600: 12} {
		c := Checkpoint{Progress: Progress{FirstSeq: 7, FirstOffset: 100, SegmentSize: 1000, Length: 3600, Covered: covered}}
		if got := c.End(); got != want {
			t.Errorf("End with %d bytes covered = %d, want %d", covered, got, want)
		}
	}
}

// FuzzWatcher checks that the size of the pieces does not change the hash of a download.
func FuzzWatcher(f *testing.F) {
	f.Add(get, file+"abc", uint8(2))
	f.Add(with(get, "Cache-Control: no-store"), page, uint8(0))
	f.Fuzz(func(t *testing.T, request, response string, size uint8) {
		whole, pieces := watch(1<<30, request, response), watch(int(size)+1, request, response)
		if (whole == nil) != (pieces == nil) {
			t.Fatalf("whole: %+v; in pieces: %+v; want the same", whole, pieces)
		}
		if whole == nil {
			return
		}
		var c Checkpoint
		c.Cover(whole)
		if !c.Matches(pieces) {
			t.Error("the hash depends on the pieces")
		}
	})
}

func FuzzParseCheckpoint(f *testing.F) {
	seed := Checkpoint{Progress{1, 2, 3, 4, 1730, 2_000_000, 500_000, 5}, []byte(get)}
	if got, err := ParseCheckpoint(seed.Bytes()); err != nil || !reflect.DeepEqual(*got, seed) {
		f.Fatalf("ParseCheckpoint = %+v, %v; want %+v", got, err, seed)
	}
	f.Add(seed.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := ParseCheckpoint(b)
		if err != nil {
			return
		}
		c.Offset(c.End())
		if !bytes.Equal(c.Bytes(), b) {
			t.Errorf("encoding = %x, want %x", c.Bytes(), b)
		}
	})
}

// BenchmarkPage measures what a page pays for being watched.
func BenchmarkPage(b *testing.B) {
	request := []byte(with(get, "User-Agent: MYOB/6.66 (AN/ON)\r\nAccept: */*\r\nAccept-Encoding: gzip"))
	response := []byte("HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nETag: \"abc\"\r\nContent-Length: 4000\r\n\r\n" + strings.Repeat("x", 4000))
	b.ReportAllocs()
	var w Watcher
	for b.Loop() {
		w.NoteRead(request)
		w.NoteWrite(response)
	}
}
