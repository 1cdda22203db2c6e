package i2p

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"
)

func TestPipeIsNotMarked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := MarkKeyFile(path, Hash{}, "psk"); !errors.Is(err, ErrUnsupported) {
		t.Errorf("MarkKeyFile = %v, want ErrUnsupported", err)
	}
}
