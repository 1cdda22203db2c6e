package site

import (
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// obeyModes makes file modes apply to the rest of this goroutine, even for root. Its thread exits with it.
func obeyModes(t *testing.T) {
	runtime.LockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var none [2]unix.CapUserData
	testkit.Check(t, unix.Capset(&header, &none[0]))
}

// siteWithModes creates the given files, and then sets their modes. A name that ends in a slash is a directory.
func siteWithModes(t *testing.T, modes map[string]os.FileMode) *Service {
	s := &Service{Root: t.TempDir()}
	s.SetDefaults()
	for name := range modes {
		if !strings.HasSuffix(name, "/") {
			testkit.WriteFile(t, filepath.Join(s.Root, name), words, 0o644)
		}
	}

	for name, mode := range modes {
		if !strings.HasSuffix(name, "/") {
			testkit.Check(t, os.Chmod(filepath.Join(s.Root, name), mode))
		}
	}
	for name, mode := range modes {
		if dir := filepath.Join(s.Root, name); strings.HasSuffix(name, "/") {
			testkit.Check(t, os.Chmod(dir, mode))
			t.Cleanup(func() { os.Chmod(dir, 0o755) })
		}
	}
	return s
}

func TestUnreadableFilesAreUnhealthy(t *testing.T) {
	for name, modes := range map[string]map[string]os.FileMode{
		"the index":                 {"index.html": 0, "a.html": 0o644},
		"the compressed index":      {"index.html": 0o644, "index.html.gz": 0},
		"the root cannot be listed": {"index.html": 0o644, "/": 0},
		"the root cannot be used":   {"index.html": 0o644, "/": 0o644},
		"all files without index":   {"a.html": 0, "b/c.html": 0},
		"the only directory":        {"b/c.html": 0o644, "b/": 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := siteWithModes(t, modes)
			obeyModes(t)
			for _, s.List = range []bool{false, true} {
				if err := new(rootChecker).check(s, false); err == nil {
					t.Errorf("health with list = %v is nil, want an error", s.List)
				}
			}
		})
	}
}

// TestVisitorCannotFailTheSite requests what fails on sites that otherwise work.
func TestVisitorCannotFailTheSite(t *testing.T) {
	for name, modes := range map[string]map[string]os.FileMode{
		"with an index":    {"index.html": 0o644, "bad.html": 0, "good.html": 0o644},
		"without an index": {"a/lost.html": 0o644, "a/": 0, "bad.html": 0, "good.html": 0o644},
	} {
		t.Run(name, func(t *testing.T) {
			s := siteWithModes(t, modes)
			obeyModes(t)
			if got := request(t, *s, "GET", "/bad.html").Code; got != http.StatusInternalServerError {
				t.Fatalf("status of the unreadable file = %d, want 500", got)
			}

			var c rootChecker
			for _, target := range []string{"/bad.html", "/", "/a/lost.html", "/good.html", "/good.html/x", "/" + strings.Repeat("x", 5000)} {
				for _, header := range []string{"Range: bytes=9-1", "Range: bytes=999999-", "Range: x", "If-Match: x", "Accept: */*"} {
					if got := request(t, *s, "GET", target, header).Code; got >= 500 && target != "/bad.html" {
						t.Errorf("status of %.20s with %s = %d, want no server error", target, header, got)
					}
					if err := c.check(s, true); err != nil {
						t.Fatalf("health after %.20s with %s = %v, want nil", target, header, err)
					}
				}
			}
		})
	}
}

func TestListingOfAnEmptyVolumeIsHealthy(t *testing.T) {
	s := siteWithModes(t, map[string]os.FileMode{"lost+found/#12": 0o600, "lost+found/": 0})
	s.List = true
	obeyModes(t)

	if err := new(rootChecker).check(s, true); err != nil {
		t.Errorf("health = %v, want nil", err)
	}
}

func TestSiteWithoutIndexFailsAndRecovers(t *testing.T) {
	s := siteWithModes(t, map[string]os.FileMode{"a.html": 0o644})
	obeyModes(t)

	var c rootChecker
	for _, mode := range []os.FileMode{0o644, 0, 0o644} {
		testkit.Check(t, os.Chmod(filepath.Join(s.Root, "a.html"), mode))
		if err := c.check(s, true); (err != nil) != (mode == 0) {
			t.Errorf("health with mode %v = %v, want an error only while the file is unreadable", mode, err)
		}
	}
}

func TestLackOfDescriptorsIsUnhealthy(t *testing.T) {
	for _, page := range []string{"index.html", "dir/page.html"} {
		s := siteWithModes(t, map[string]os.FileMode{page: 0o644})
		for free := range 2 {
			restore := limitDescriptors(t, free)
			status := request(t, *s, "GET", "/"+page).Code
			err := new(rootChecker).check(s, false)
			restore()

			if status < 500 || err == nil || !strings.Contains(err.Error(), "limit on open files") {
				t.Errorf("%s with %d free descriptors: status %d and health %v, want a server error, and a fix", page, free, status, err)
			}
		}
	}
}

// limitDescriptors lets the process open that many further files.
func limitDescriptors(t *testing.T, free int) (restore func()) {
	var usual syscall.Rlimit
	testkit.Check(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &usual))
	lowest := testkit.Must(syscall.Open("/", syscall.O_RDONLY, 0))
	testkit.Check(t, syscall.Close(lowest))

	testkit.Check(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: uint64(lowest + free), Max: usual.Max}))
	return func() { testkit.Check(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &usual)) }
}
