package sambridge

import (
	"io"
	"strings"
	"testing"
)

// TestExitAfterWriting checks what docs/limits.md says about a program that exits after its last write.
func TestExitAfterWriting(t *testing.T) {
	text := strings.Repeat("x", 2_000_000)
	for _, test := range []struct {
		name                     string
		hasSiteKeys, awaitsClose bool
	}{
		{name: "transient, immediately"},
		{name: "transient, after the peer's close", awaitsClose: true},
		{name: "site, immediately", hasSiteKeys: true},
		{name: "site, after the peer's close", hasSiteKeys: true, awaitsClose: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			inSiteWorld(t, func(w *siteWorld) {
				options := "STYLE=STREAM ID=site"
				if test.hasSiteKeys {
					options = w.siteWords("")
				}
				w.session("STYLE=STREAM ID=peer")
				in := w.accept("peer")
				control := w.session(options)
				out := w.stream("site", w.destOf("peer"))
				in.line()
				out.transfer(in, "the stream is open")

				go func() {
					defer out.Close()
					if !test.awaitsClose {
						// The kernel still passes on the text that a program has left in its socket.
						control.Close()
						io.WriteString(out, text)
						return
					}

					io.WriteString(out, text)
					out.CloseWrite()
					io.Copy(io.Discard, out.r)
					control.Close()
				}()
				received, err := io.Copy(io.Discard, in.r)
				in.Close()

				isWhole := received == int64(len(text))
				if isWhole != test.awaitsClose || isWhole != (err == nil) {
					w.t.Errorf("the peer read %d of %d bytes, and error %v; want all only if the program has waited, and otherwise an error",
						received, len(text), err)
				}
			})
		})
	}
}
