package backupfile

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// testSecret returns a public identity, which also opens the files in testdata.
func testSecret(t testing.TB) *keystore.Secret {
	const identity = "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU\n"
	return testkit.Must(keystore.IdentityFile(testkit.TempFile(t, "identity", identity, 0o600)))
}

// newTestDraft returns the backup of a single machine whose site app has the given plugins.
func newTestDraft(t testing.TB, services ...string) *Draft {
	keys := testkit.Keys(t)
	var state bytes.Buffer
	backup := testkit.Must(clustermember.BackupSingle([]clustermember.Site{{Name: "app", Dir: t.TempDir(), Keys: keys}}))
	testkit.Check(t, backup.Write(&state))

	d := testkit.Must(newDraft(state.Bytes()))
	d.first = keys
	for _, service := range services {
		d.plugins = append(d.plugins, plugin{"app", service, backendprocess.DataSource{Service: service}})
	}
	return d
}

// archiveWith returns a plugin's archive that has one file.
func archiveWith(name string, content io.Reader, size int64) *backendprocess.DataArchive {
	var head bytes.Buffer
	w := tar.NewWriter(&head)
	testkit.Must(0, errors.Join(
		w.WriteHeader(&tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o700}),
		w.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600}),
	))
	tail := -size&511 + 1024
	return &backendprocess.DataArchive{
		Bytes:   int64(head.Len()) + size + tail,
		Content: io.MultiReader(&head, io.LimitReader(content, size), io.LimitReader(zeros{}, tail)),
	}
}

// fetchNames gives each service a file db with its name.
func fetchNames(from backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error {
	return read(archiveWith("./db", strings.NewReader(from.Service), int64(len(from.Service))))
}

func (d *Draft) encode(t testing.TB, fetch Fetch) []byte {
	var file bytes.Buffer
	testkit.Check(t, d.Write(context.Background(), &file, testSecret(t), fetch))
	return file.Bytes()
}

func (d *Draft) plain(t testing.TB, fetch Fetch) []byte {
	var archive bytes.Buffer
	testkit.Check(t, d.writeArchive(context.Background(), &archive, fetch))
	return archive.Bytes()
}

func encryptFile(t testing.TB, plain []byte) []byte {
	var file bytes.Buffer
	w := testkit.Must(testSecret(t).Encrypt(&file))
	testkit.Must(w.Write(plain))
	testkit.Check(t, w.Close())
	return file.Bytes()
}

// restoreFile restores a backup into a new directory. After a failure, that must not exist.
func restoreFile(t *testing.T, content []byte, r *clustermember.Restoration) (*File, error) {
	t.Helper()
	r.Dir = filepath.Join(t.TempDir(), "site")
	f, err := Read(testkit.TempFile(t, "backup", string(content), 0o600))
	if err == nil {
		defer f.Close()
		err = f.Restore(t.Context(), r)
	}
	if err != nil && userfile.Exists(r.Dir) {
		t.Errorf("restore has failed with %v, but has created its directory", err)
	}
	return f, err
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s = %q, %v; want %q", path, got, err, want)
	}
}

// TestGoldenVersion4 restores a stored file. Never write that again: operators have such files.
func TestGoldenVersion4(t *testing.T) {
	r := &clustermember.Restoration{Secret: testSecret(t)}
	f, err := restoreFile(t, testkit.Must(os.ReadFile("testdata/version4.backup")), r)
	testkit.Check(t, err)

	want := Content{
		OwnFile:  "hops = 3\n",
		Revision: rollout.Revision{Number: 7, Digest: f.Revision.Digest},
		Manifest: f.Manifest,
		Data:     []SiteData{{Name: "app", Saved: []string{"notes", "wiki"}, HasGap: true, Lacking: []string{"wiki"}}},
		Gaps:     []string{"site app: service wiki: a named file"},
		Omitted:  []string{"a proxy's server"},
	}
	if !reflect.DeepEqual(f.Content, want) {
		t.Errorf("content = %+v, want %+v", f.Content, want)
	}
	const address = "dsnmr4rjj3hf33t3syb5on22m2qwunebcpbzw6pm4e64vtwv24aq.b32.i2p"
	if got := r.Keys.Destination.Base32(); got != address {
		t.Errorf("restored address = %s, want %s", got, address)
	}
	manifest := testkit.Must(revision.NewStore(rollout.Dir(r.Dir)).Manifest(f.Revision.Digest))
	if !strings.Contains(manifest.Definition, "builtin = 'echo'") {
		t.Errorf("restored definition = %q, want the service echo", manifest.Definition)
	}
	wantFile(t, r.Dir+"/sites/app/destination.dat", string(r.Keys.Bytes()))
	wantFile(t, r.Dir+"/sites/app/services/notes/data/db", "notes")
	wantFile(t, r.Dir+"/sites/app/services/wiki/data.before-restore/db", "wiki")
}

func TestNothingIsReadable(t *testing.T) {
	d := newTestDraft(t, "a-secret-name")
	d.OwnFile = "a-secret-setting"
	file := d.encode(t, fetchNames)
	for _, secret := range [][]byte{[]byte("a-secret"), []byte("onelease"), d.first.Destination.Bytes()[:32]} {
		if bytes.Contains(file, secret) {
			t.Errorf("the file shows %q", secret)
		}
	}
}

func TestAnyDamageIsDetected(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const size = 200_000 // several of age's chunks
	large := func(_ backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error {
		return read(archiveWith("./db", zeros{}, size))
	}
	secret := testSecret(t)
	for name, whole := range map[string][]byte{
		"version 3": []byte(goldenfiles.Read(t, "0.12/single.backup")),
		"version 4": newTestDraft(t, "notes").encode(t, large),
	} {
		path := filepath.Join(t.TempDir(), "backup")
		for i := 0; i < len(whole); i += 1 + i/20 {
			flipped := bytes.Clone(whole)
			flipped[i] ^= 1
			for _, damaged := range [][]byte{flipped, whole[:i], whole[:len(whole)-1-i]} {
				f, err := Read(testkit.WriteFile(t, path, string(damaged), 0o600))
				if err == nil && f.IsLocked() {
					_, err = f.Open(nil, secret)
					f.Close()
				}
				if err == nil {
					t.Errorf("%s: damage at byte %d was accepted", name, i)
				}
			}
		}
	}
}

func TestBadFilesChangeNothing(t *testing.T) {
	plain := newTestDraft(t, "notes").plain(t, fetchNames)
	edited := func(edit func(*Draft)) []byte {
		d := newTestDraft(t)
		edit(d)
		return d.encode(t, nil)
	}
	escaping := func(_ backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error {
		return read(archiveWith("../../escaped", zeros{}, 1))
	}

	for name, c := range map[string]struct {
		file []byte
		want string
	}{
		"other encrypted content": {encryptFile(t, []byte("a letter")), "not an Onelease backup"},
		"an encrypted archive":    {encryptFile(t, testkit.Must(io.ReadAll(archiveWith("./db", zeros{}, 1).Content))), "not an Onelease backup"},
		"a later version":         {encryptFile(t, bytes.Replace(plain, []byte("backup 4"), []byte("backup 5"), 1)), "version 5"},
		"a cut archive":           {encryptFile(t, plain[:len(plain)-2048]), "truncated"},
		"a file that escapes":     {newTestDraft(t, "notes").encode(t, escaping), "outside the directory"},
		"a site that escapes":     {edited(func(d *Draft) { d.addGap("../other", "notes", "") }), "changed"},
		"a service that escapes":  {edited(func(d *Draft) { d.addGap("app", "../..", "") }), "changed"},
		"named data that escapes": {edited(func(d *Draft) { d.addNamedGap("app", "../..", "/srv/db") }), "changed"},
		"a missing archive":       {edited(func(d *Draft) { d.dataOf("app").Saved = []string{"notes"} }), "changed"},
	} {
		if _, err := restoreFile(t, c.file, &clustermember.Restoration{Secret: testSecret(t)}); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: restore = %v, want %q", name, err, c.want)
		}
	}

	wrong := testkit.Must(keystore.Passphrase([]byte("another")))
	for _, secret := range []*keystore.Secret{nil, wrong} {
		if _, err := restoreFile(t, encryptFile(t, plain), &clustermember.Restoration{Secret: secret}); !errors.Is(err, userfile.ErrMistake) {
			t.Errorf("restore with the secret %v = %v, want a mistake", secret, err)
		}
	}
}

func TestFailedSourceIsAGap(t *testing.T) {
	d := newTestDraft(t, "refused", "cut", "partial", "whole")
	file := d.encode(t, func(from backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error {
		archive := archiveWith("./db", strings.NewReader(from.Service), int64(len(from.Service)))
		switch from.Service {
		case "refused":
			return errors.New("no room")
		case "cut":
			archive.Content = io.LimitReader(archive.Content, 1000)
		case "partial":
			archive.Gaps = []string{"a named file"}
		}
		return read(archive)
	})

	r := &clustermember.Restoration{Secret: testSecret(t)}
	f, err := restoreFile(t, file, r)
	testkit.Check(t, err)
	if len(f.Gaps) != 3 {
		t.Errorf("gaps = %q, want three", f.Gaps)
	}
	for service, waits := range map[string]bool{"refused": true, "cut": true, "partial": true, "whole": false} {
		if err := f.Data[0].dirOf(r.Dir, service).CheckData(); (err != nil) != waits {
			t.Errorf("check of the data of %s = %v, want it to wait: %v", service, err, waits)
		}
	}
	wantFile(t, r.Dir+"/sites/app/services/whole/data/db", "whole")
}

// A fullDisk accepts a number of bytes.
type fullDisk int

var errFull = errors.New("disk is full")

func (d *fullDisk) Write(p []byte) (int, error) {
	*d -= fullDisk(len(p))
	if *d < 0 {
		return 0, errFull
	}
	return len(p), nil
}

func TestFailedFileIsNoGap(t *testing.T) {
	d := newTestDraft(t, "notes")
	size := len(newTestDraft(t, "notes").plain(t, fetchNames))
	for room := 0; room < size; room += 512 {
		if err := d.writeArchive(t.Context(), new(fullDisk(room)), fetchNames); !errors.Is(err, errFull) {
			t.Errorf("write with room for %d bytes = %v, want %v", room, err, errFull)
		}
	}
}

// peakHeap returns the most bytes that were in use at any collection while f ran.
func peakHeap(f func()) (peak uint64) {
	var isDone atomic.Bool
	var sampler sync.WaitGroup
	sampler.Go(func() {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for isLast := false; !isLast; {
			isLast = isDone.Load()
			runtime.GC()
			metrics.Read(live)
			peak = max(peak, live[0].Value.Uint64())
		}
	})
	f()
	isDone.Store(true)
	sampler.Wait()
	return peak
}

func TestMemoryDoesNotGrowWithTheData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const size = 128 << 20
	d, secret, dir := newTestDraft(t, "notes"), testSecret(t), t.TempDir()
	file := testkit.Must(os.Create(dir + "/backup"))
	defer file.Close()

	idle := peakHeap(func() {})
	peak := peakHeap(func() {
		testkit.Check(t, d.Write(t.Context(), file, secret, func(_ backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error {
			return read(archiveWith("./db", zeros{}, size))
		}))
		f := testkit.Must(Read(file.Name()))
		defer f.Close()
		testkit.Check(t, f.Restore(t.Context(), &clustermember.Restoration{Dir: dir + "/site", Secret: secret}))
	})

	if got := testkit.Must(os.Stat(dir + "/site/sites/app/services/notes/data/db")).Size(); got != size {
		t.Errorf("restored file has %d bytes, want %d", got, size)
	}
	if peak > idle+size/4 {
		t.Errorf("backup and restore of %d MiB took %d MiB of memory, want at most a quarter", size>>20, (peak-idle)>>20)
	}
}

// FuzzArchive covers the content of version 4, since age rejects any change of a file.
func FuzzArchive(f *testing.F) {
	golden := testkit.Must(os.ReadFile("testdata/version4.backup"))
	f.Add(testkit.Must(io.ReadAll(testkit.Must(testSecret(f).Decrypt(bytes.NewReader(golden), int64(len(golden)))))))
	f.Add(newTestDraft(f).plain(f, nil))
	f.Fuzz(func(t *testing.T, plain []byte) {
		var file File
		err := file.readArchive(io.NewSectionReader(bytes.NewReader(plain), 0, int64(len(plain))))
		if err != nil {
			if !errors.Is(err, ledger.ErrCorrupt) && !errors.Is(err, ledger.ErrVersion) {
				t.Errorf("readArchive = %v, want ErrCorrupt or ErrVersion", err)
			}
			return
		}
		for _, site := range file.Data {
			for _, service := range append(site.Saved, site.Lacking...) {
				if dir := filepath.Dir(plugindata.DataPath(upprocess.SiteDir("site", site.Name), service)); !strings.HasPrefix(dir, "site/") || !strings.HasSuffix(dir, "/services/"+service) {
					t.Errorf("service %q of site %q is restored to %s", service, site.Name, dir)
				}
			}
		}
	})
}

func FuzzLegacy(f *testing.F) {
	file := []byte(goldenfiles.Read(f, "0.12/single.backup"))
	f.Add(file[:len(file)-sha256.Size])
	f.Fuzz(func(t *testing.T, content []byte) {
		digest := sha256.Sum256(content)
		content = append(bytes.Clone(content), digest[:]...)
		if file, err := readLegacy(io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))); err == nil {
			testkit.Check(t, file.objects(io.Discard))
		}
	})
}
