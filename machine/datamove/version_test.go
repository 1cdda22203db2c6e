package datamove

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/dirsync"
	"github.com/onelease/onelease/test/testkit"
)

// receiveAsRelease013 answers like a receiver without files. It returns an error for a change that it does not know.
func receiveAsRelease013(ctx context.Context, conn net.Conn) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l := newLink(ctx, conn)
	for {
		f, err := l.receive()
		switch {
		case err != nil:
			return nil
		case f.Change == nil:
			_ = l.send(&frame{Done: true}) // the next receive fails too
		case f.Change.Op > dirsync.SetDir:
			return fmt.Errorf("change %+v is unknown", f.Change)
		}
	}
}

func TestMoveToRelease013(t *testing.T) {
	for name, c := range map[string]struct {
		create    func(file, path string) error
		isRefused bool
	}{
		"symlink":         {os.Symlink, false},
		"notes-link":      {os.Link, true},
		".onelease-notes": {os.Rename, true},
	} {
		s := newScene(t)
		testkit.Check(t, c.create(s.from, filepath.Join(filepath.Dir(s.from), name)))
		near, far := net.Pipe()
		received := make(chan error)
		go func() { received <- receiveAsRelease013(t.Context(), far) }()
		err := Send(t.Context(), near, s.source)
		testkit.Check(t, <-received)

		isExplained := strings.Contains(fmt.Sprint(err), filepath.Dir(s.from)) && strings.Contains(fmt.Sprint(err), "upgrade that machine")
		if (err != nil) != c.isRefused || isExplained != c.isRefused || s.stopped == c.isRefused {
			t.Errorf("%s: error %v, stopped = %v; want a refusal before the stop = %v", name, err, s.stopped, c.isRefused)
		}
		if err := s.run(t, unwrapped); err != nil || !s.isComplete() {
			t.Errorf("%s: error %v after the upgrade, complete = %v; want a whole move", name, err, s.isComplete())
		}
	}
}

// TestDescriptionForRelease013 has a file with a gap, whose checksums that release would take for those of other blocks.
func TestDescriptionForRelease013(t *testing.T) {
	for peerVersion, want := range [][]dirsync.Op{{dirsync.SetFile, dirsync.HasOther}, {dirsync.SetFile, dirsync.HasSums}} {
		s := newScene(t)
		testkit.WriteFile(t, s.to, append(make([]byte, dirsync.BlockSize), 1), 0o600)
		ctx, cancel := context.WithCancel(t.Context())
		near, far := net.Pipe()
		received := make(chan error)
		go func() { received <- Receive(t.Context(), far, s.target) }()

		l := newLink(ctx, near)
		testkit.Check(t, l.send(&frame{Offer: &s.source.Offer, Version: peerVersion}))
		var got []dirsync.Op
		for f := testkit.Must(l.receive()); !f.Done; f = testkit.Must(l.receive()) {
			got = append(got, f.Change.Op)
		}
		cancel()
		<-received

		if !slices.Equal(got, want) {
			t.Errorf("description for version %d = %v, want %v", peerVersion, got, want)
		}
	}
}
