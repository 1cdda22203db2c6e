package javai2p

import (
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/onelease/onelease/test/i2pd"
)

//go:embed *.java
var sources embed.FS

// internals is a JDK-internal package that OwnAddress extends.
const internals = "java.base/sun.nio.ch=ALL-UNNAMED"

// A javaInstallation is an installation of Java I2P, plus this package's classes.
type javaInstallation struct {
	version string
	path    string // class path
}

// findJava returns the newest Java I2P in the cache, without this package's classes.
func findJava() (javaInstallation, error) {
	if _, err := exec.LookPath("javac"); err != nil {
		return javaInstallation{}, fmt.Errorf("%w: run test/javai2p/install.sh", err)
	}
	cache, err := i2pd.CacheDir()
	if err != nil {
		return javaInstallation{}, err
	}
	dirs, _ := filepath.Glob(filepath.Join(cache, "java-i2p-*[0-9]")) // the pattern is valid
	if len(dirs) == 0 {
		return javaInstallation{}, fmt.Errorf("no Java I2P in %s: run test/javai2p/install.sh", cache)
	}
	dir := dirs[len(dirs)-1]
	return javaInstallation{version: strings.TrimPrefix(filepath.Base(dir), "java-i2p-"), path: filepath.Join(dir, "*")}, nil
}

// compiled is like findJava, but adds this package's classes. They are compiled once per test
// process.
var compiled = sync.OnceValues(func() (javaInstallation, error) {
	j, err := findJava()
	if err != nil {
		return j, err
	}
	dir, err := os.MkdirTemp("", "java-")
	if err != nil {
		return j, err
	}
	if err := os.CopyFS(dir, sources); err != nil {
		return j, err
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.java"))
	if err != nil {
		return j, err
	}
	args := append([]string{"-nowarn", "-cp", j.path, "-d", dir, "--add-exports", internals}, files...)
	if out, err := exec.Command("javac", args...).CombinedOutput(); err != nil {
		return j, fmt.Errorf("javac: %w: %s", err, out)
	}
	j.path = dir + ":" + j.path
	return j, nil
})

// command returns a command that runs a class with the given JVM options and arguments.
func (j javaInstallation) command(options []string, class string, args ...string) *exec.Cmd {
	all := append([]string{"-Xmx160m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
		"-Djava.net.preferIPv4Stack=true", "--add-exports", internals, "-cp", j.path}, options...)
	return exec.Command("java", append(append(all, class), args...)...)
}
