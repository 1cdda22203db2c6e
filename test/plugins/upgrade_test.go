package plugins_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestHotUpgrade replaces a plugin while a hundred visitors download. It checks that running
// downloads complete and new ones are served. With ONELEASE_SOAK=1 it does so twenty times.
func TestHotUpgrade(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	const visitors, size = 100, 200_000
	root, want := writeRandomSite(t, size)
	s, err := plugin.New(plugin.Config{
		Name: "site", Path: programs.Build(t, "plugins/site/cmd/site"), Settings: fmt.Sprintf("root = %q", root), StartLimit: testkit.HangLimit,
		Probation: 100 * time.Millisecond, // the old process must drain while its downloads run
	})
	if err != nil {
		t.Fatal(err)
	}
	w := servicetest.Start(t, s, servicetest.Options{Frontends: 3})
	for s.Stats().Ports == 0 {
		time.Sleep(5 * time.Millisecond) // wait for the process to start
	}
	clients := []*http.Client{w.Remote().Client(), w.Remote().Client(), w.Remote().Client()}
	upgrades := 1
	if os.Getenv("ONELEASE_SOAK") != "" {
		upgrades = 20
	}
	for range upgrades {
		upgrade(t, s, visitors, func(ctx context.Context, i int, started chan<- struct{}) error {
			return download(ctx, clients[i%3], w.Address(80), started, want)
		})
	}
	if st := s.Stats(); st.Broken != 0 || st.Unaccepted != 0 || st.Reloads != uint64(upgrades) {
		t.Errorf("stats = %+v, want %d reloads and no broken or unaccepted streams", st, upgrades)
	}
}

// upgrade starts the given number of visits and replaces the plugin once half of them have started.
// The others are in flight, or arrive after the new plugin has taken over.
func upgrade(t *testing.T, s *plugin.Supervisor, visitors int, visit func(ctx context.Context, i int, started chan<- struct{}) error) {
	started := make(chan struct{}, visitors)
	downloads, ctx := errgroup.WithContext(t.Context())
	for i := range visitors {
		downloads.Go(func() error { return visit(ctx, i, started) })
	}
	for range visitors / 2 {
		select {
		case <-started:
		case <-ctx.Done():
		}
	}
	if err := s.Reload(t.Context()); err != nil {
		t.Error(err)
	}
	if err := downloads.Wait(); err != nil {
		t.Error(err)
	}
}

func writeRandomSite(t testing.TB, size int) (root string, want [sha256.Size]byte) {
	t.Helper()
	file := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(file)
	root = t.TempDir()
	if err := os.WriteFile(filepath.Join(root, "file"), file, 0o600); err != nil {
		t.Fatal(err)
	}
	return root, sha256.Sum256(file)
}

// download fetches the file at I2P's speed and verifies its hash. It signals on started when the
// response starts.
func download(ctx context.Context, client *http.Client, address string, started chan<- struct{}, want [sha256.Size]byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/file", nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	started <- struct{}{}
	hash := sha256.New()
	for chunk := make([]byte, 20_000); ; time.Sleep(100 * time.Millisecond) {
		n, err := io.ReadFull(response.Body, chunk)
		hash.Write(chunk[:n])
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			break
		}
		if err != nil {
			return err
		}
	}
	if got := [sha256.Size]byte(hash.Sum(nil)); got != want {
		return fmt.Errorf("download of %d bytes has the wrong hash", response.ContentLength)
	}
	return nil
}
