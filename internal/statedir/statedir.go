// Package statedir lets root run a command on another user's state directory without following that
// user's links, and without leaving files that the owner cannot open. Root acts as the owner, so the kernel
// refuses whatever a link could gain.
//
//	leave, err := statedir.Enter(dir, false)
//	defer leave()
package statedir

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/internal/userfile"
)

// maxConfig bounds a configuration file, in bytes.
const maxConfig = 1 << 20

// Packaged is the parent of the state directories of the Debian package.
const Packaged = "/var/lib/onelease"

// ErrLink means that root would follow a link with which another user could reach more than that user's files.
var ErrLink = errors.New("root does not follow another user's link")

// InConfig returns the directory that the configuration file of any role names, or "".
func InConfig(path string) (string, error) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return "", err
	}
	content, err := userfile.Read(path, maxConfig, "configuration")
	if err != nil {
		return "", err
	}
	var config struct {
		Dir string `toml:"dir"`
	}
	if err := toml.Unmarshal(userfile.Text(content), &config); err != nil || config.Dir == "" || filepath.IsAbs(config.Dir) {
		return config.Dir, err
	}
	return filepath.Join(filepath.Dir(path), config.Dir), nil
}
