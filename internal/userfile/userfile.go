// Package userfile reads files that people write: text in any encoding that editors save, secrets
// that only their owner may read, and paths that begin with ~.
package userfile

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/onelease/onelease/internal/quantity"
)

// ErrMistake marks errors that a person must fix, with another file or path. Retrying does not
// help.
var ErrMistake = errors.New("mistake in a file")

// Mistake marks err, which must not be nil, as ErrMistake.
func Mistake(err error) error { return Mark(err, ErrMistake) }

// Mark returns err, which must not be nil, wrapped so that errors.Is also matches kind. Its text is
// unchanged.
func Mark(err, kind error) error { return marked{err, kind} }

type marked struct{ error, kind error }

func (m marked) Error() string        { return m.error.Error() }
func (m marked) Unwrap() error        { return m.error }
func (m marked) Is(target error) bool { return target == m.kind }

// Read reads a file of up to limit bytes. The error for a larger file names the expected kind, such
// as "certificate".
func Read(path string, limit int, kind string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(b) > limit {
		clear(b)
		return nil, TooLarge(path, limit, kind)
	}
	return b, nil
}

// TooLarge returns the mistake of a subject, such as a file, that has more than limit bytes. docs/limits.md lists
// the limits in the same words.
func TooLarge(subject string, limit int, kind string) error {
	size := strings.Replace(quantity.Bytes(int64(limit)), ".0 ", " ", 1)
	return Mistake(fmt.Errorf("%s is too large: the %s may have at most %s", subject, kind, size))
}

// ErrTempDir means that the directory for temporary files cannot be used.
var ErrTempDir = errors.New("cannot create a temporary file; set TMPDIR to a writable directory")

// ErrPermissions means that users other than its owner can read a file.
var ErrPermissions = errors.New("others may read it")

// GroupVariable is the environment variable that holds the name or ID of a group that may read
// secrets.
const GroupVariable = "ONELEASE_SECRETS_GROUP"

// IsPrivate reports whether the file at path, which info describes, is protected well enough for a
// secret. Normally only its owner may have access. There are three exceptions:
//
//   - An access list may grant it to the user of this process, as systemd's LoadCredential does.
//   - Its group may read it on a read-only mount, where the mode cannot be changed. Kubernetes
//     mounts secrets that way.
//   - Its group may read it if GroupVariable names that group.
//
// IsPrivate is always true on Windows, which has no modes, and for pipes and devices.
func IsPrivate(path string, info fs.FileInfo) bool {
	switch mode := info.Mode(); {
	case !mode.IsRegular() || mode.Perm()&0o077 == 0 || runtime.GOOS == "windows":
		return true
	case onlyGroupReads(mode) && (isReadOnlyMount(path) || hasGroup(info, os.Getenv(GroupVariable))):
		return true
	default:
		return mode.Perm()&0o007 == 0 && hasPrivateACL(path)
	}
}

func onlyGroupReads(mode fs.FileMode) bool { return mode.Perm()&0o077 == 0o040 }

// CheckPrivate returns ErrPermissions, with the command that fixes it, unless IsPrivate reports
// true.
func CheckPrivate(path string, info fs.FileInfo) error {
	if IsPrivate(path, info) {
		return nil
	}
	alternative := ""
	if onlyGroupReads(info.Mode()) {
		alternative = "set " + GroupVariable + " to its group, or "
	}
	return fmt.Errorf("%s has mode %04o: %w; %srun: chmod 600 %s", path, info.Mode().Perm(), ErrPermissions, alternative, Quote(path))
}

// Exists reports whether anything exists at path, including a dangling symbolic link.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Same reports whether two paths lead to the same existing file or directory.
func Same(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}

// maxSecret is the maximum size of a secret, in bytes.
const maxSecret = 4 << 10

// ReadSecret reads a one-line file that only its owner may read, and strips a byte-order mark and
// surrounding blank lines. Errors refer to the secret as kind, such as "password".
func ReadSecret(path, kind string) (string, error) {
	info, err := os.Stat(path)
	if err == nil {
		err = CheckPrivate(path, info)
	}
	if err != nil {
		return "", err
	}
	b, err := Read(path, maxSecret, kind)
	if err != nil {
		return "", err
	}
	defer clear(b)
	Protect(path, kind+" file")
	line := strings.Trim(string(Text(b)), "\r\n")
	switch {
	case strings.Contains(line, "\x00"): // other invalid UTF-8 may be part of a password
		return "", Mistake(fmt.Errorf("%s has zero bytes, as in UTF-16: %w", path, ErrText))
	case line == "":
		return "", Mistake(fmt.Errorf("%s is empty: write the %s into it", path, kind))
	case strings.ContainsAny(line, "\r\n"):
		return "", Mistake(fmt.Errorf("%s has several lines: want one line, with the %s alone", path, kind))
	}
	return line, nil
}

// KeyPair reads a server's certificate and key from PEM files. Only its owner may read the key
// file.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	var zero tls.Certificate
	info, err := os.Stat(keyFile)
	if err == nil {
		err = CheckPrivate(keyFile, info)
	}
	if err != nil {
		return zero, err
	}
	cert, err := Read(certFile, MaxPEM, "certificate")
	if err != nil {
		return zero, err
	}
	key, err := Read(keyFile, MaxPEM, "key")
	if err != nil {
		return zero, err
	}
	defer clear(key)
	pair, err := tls.X509KeyPair(PEM(cert), PEM(key))
	if err != nil {
		return zero, Mistake(fmt.Errorf("%s and %s: %w", certFile, keyFile, err))
	}
	return pair, nil
}

// MaxPEM is the maximum size of a certificate chain, in bytes.
const MaxPEM = 1 << 20

// TrimNewlines removes line ends from the end of text.
func TrimNewlines(text []byte) []byte { return bytes.TrimRight(text, "\r\n") }

// Expand replaces a leading ~/ in path with the home directory, as a shell does. Other paths are
// returned unchanged.
//
// Earlier versions treated ~ as a literal directory name inside dir, which is the directory of the
// file that contains the path, or the working directory. If such a directory exists, Expand returns
// the path inside it. In that case moved is a warning, with the command that moves the file to the
// home directory.
func Expand(path, dir string) (expanded, moved string, err error) {
	first, rest, _ := strings.Cut(filepath.ToSlash(path), "/")
	if !strings.HasPrefix(first, "~") {
		return path, "", nil
	}
	old := filepath.Join(dir, path)
	_, statErr := os.Lstat(old)
	if first != "~" {
		if statErr == nil || rest == "" {
			return path, "", nil
		}
		return "", "", fmt.Errorf("%q: ~ stands for your own home directory only: write the whole path", path)
	}
	home, err := os.UserHomeDir()
	if statErr == nil {
		return old, moveWarning(path, old, filepath.Join(home, rest)), nil
	}
	if err != nil {
		return "", "", fmt.Errorf("%q: the home directory is unknown (%w): write the whole path", path, err)
	}
	return filepath.Join(home, rest), "", nil
}

// moveWarning returns the warning of Expand.
func moveWarning(path, old, expanded string) string {
	command := fmt.Sprintf("mv -n %s %s", Quote(old), Quote(expanded))
	if parent := filepath.Dir(expanded); !Exists(parent) {
		command = fmt.Sprintf("mkdir -p %s && %s", Quote(parent), command)
	}
	return fmt.Sprintf("%s: an earlier version created a folder named ~ for this path, and it is still in use; stop the programs that use it and run: %s", path, command)
}

// Quote returns word as a shell word, quoted if necessary.
func Quote(word string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-+=:,@%"
	if word != "" && strings.Trim(word, plain) == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
