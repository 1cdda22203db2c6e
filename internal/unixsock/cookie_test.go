package unixsock

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestCookieLastsAsLongAsItsSocket(t *testing.T) {
	path := filepath.Join(testkit.SocketDir(t), "s")
	testkit.WriteFile(t, CookiePath(path), []byte("left by a crash"), 0o644)
	if got := readCookie(path); got != "" {
		t.Errorf("cookie from another kind of file = %q, want none", got)
	}
	first, err := ListenWithCookie(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(CookiePath(path)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("cookie's file = %v, %v; want mode 0600", info, err)
	}
	if _, err := ListenWithCookie(path); !errors.Is(err, ErrInUse) || readCookie(path) != first.cookie {
		t.Errorf("second listener = %v, want ErrInUse and the first one's cookie", err)
	}

	first.Close()
	if _, err := os.Stat(CookiePath(path)); err == nil {
		t.Error("the cookie exists after Close")
	}
	next, err := ListenWithCookie(path)
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	first.Close()
	if got := readCookie(path); got != next.cookie || got == first.cookie {
		t.Errorf("successor's cookie = %q, want a new one that survives its predecessor's Close", got)
	}
}
