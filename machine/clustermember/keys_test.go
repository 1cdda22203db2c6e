package clustermember

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// newSecret returns an identity, which unlike a passphrase opens a file immediately.
func newSecret(t *testing.T) *keystore.Secret {
	//lint:ignore SA1019 operators have such identities, and they must keep working
	identity := testkit.Must(age.GenerateX25519Identity())
	return testkit.Must(keystore.IdentityFile(testkit.TempFile(t, "identity", identity.String(), 0o600)))
}

// logOfStart starts and stops a machine.
func logOfStart(t *testing.T, cfg Config) string {
	t.Helper()
	file := testkit.Must(os.Create(filepath.Join(t.TempDir(), "log")))
	defer file.Close()
	cfg.Logger = slog.New(slog.NewTextHandler(file, nil))
	testkit.Must(Start(t.Context(), cfg)).Close()
	return string(testkit.Must(os.ReadFile(file.Name())))
}

// TestEncryptLater follows docs/keys.md with a machine that has run without a passphrase.
func TestEncryptLater(t *testing.T) {
	const warning = "key file is not encrypted"
	cfg, _ := singleConfig(t)
	if log := logOfStart(t, cfg); strings.Contains(log, warning) {
		t.Errorf("log without a passphrase, want no warning:\n%s", log)
	}

	// The cluster has never stored the keys of the site "unserved", so their file may be the only one.
	first := filepath.Join(cfg.Dir, assembly.KeysFile)
	blog := filepath.Join(SiteDir(cfg.Dir, "blog"), assembly.KeysFile)
	for _, name := range []string{"blog", "unserved"} {
		dir, keys := SiteDir(cfg.Dir, name), testkit.Keys(t)
		testkit.Check(t, os.MkdirAll(dir, 0o700))
		testkit.Check(t, i2p.WriteKeyFile(filepath.Join(dir, assembly.KeysFile), keys, i2p.KeyBinary))
		if name == "blog" {
			testkit.Check(t, keyCopy{dir, keys.Destination.Hash()}.mark())
		}
	}
	cfg.Secret = newSecret(t)
	log := logOfStart(t, cfg)
	if strings.Count(log, warning) != 2 || !strings.Contains(log, "file="+first) || !strings.Contains(log, "file="+blog) {
		t.Errorf("log with a passphrase, want warnings of only %s and %s:\n%s", first, blog, log)
	}

	testkit.Check(t, errors.Join(os.Remove(first), os.Remove(blog)))
	if log := logOfStart(t, cfg); strings.Contains(log, warning) {
		t.Errorf("log after the files were moved, want no warning:\n%s", log)
	}
}

func TestWrongPassphraseOfAMachine(t *testing.T) {
	cfg, _ := singleConfig(t)
	cfg.Secret = newSecret(t)
	logOfStart(t, cfg)

	cfg.Secret = newSecret(t)
	_, err := Start(t.Context(), cfg)
	if !errors.Is(err, keystore.ErrWrongSecret) || !strings.Contains(err.Error(), "this machine first used") {
		t.Errorf("Start with another secret = %v, want ErrWrongSecret with advice for a machine", err)
	}
}
