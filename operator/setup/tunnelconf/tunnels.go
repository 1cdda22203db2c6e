package tunnelconf

import (
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
)

// A Tunnel is a section of i2pd's tunnel files.
type Tunnel struct {
	File, Name string
	// Server is true for the types that publish their Destination.
	Server bool
	// HTTP is true for a server of type http.
	HTTP bool
	// KeyFile and Destination are zero if the keys are transient, or if Err is set.
	KeyFile     string
	Destination i2p.Hash
	// Err is the reason why the key file cannot be read.
	Err error
}

// Tunnels lists the tunnels in the files of the i2pd with the given data directory.
func Tunnels(dataDir string, files []string) (all []Tunnel, err error) {
	for _, file := range files {
		content, err := userfile.Read(file, maxFile, "tunnel configuration file")
		if err != nil {
			return nil, err
		}
		sections, err := parse(file, content)
		if err != nil {
			return nil, err
		}
		for _, s := range sections {
			all = append(all, describe(dataDir, s))
		}
	}
	return all, nil
}

func describe(dataDir string, s *section) Tunnel {
	t := Tunnel{File: s.file, Name: s.name}
	kind, keys := s.find("type"), s.find("keys")
	if kind == nil || keys == nil {
		return t
	}
	t.Server = i2pdSchemes[kind.value] != ""
	t.HTTP = i2pdSchemes[kind.value] == "http"
	if keys.value == sharedKeys || strings.HasPrefix(keys.value, transientKeys) {
		return t
	}
	found, err := Options{DataDir: dataDir}.findKeys(s, keys)
	if err != nil {
		t.Err = err
		return t
	}
	t.KeyFile = found.path
	t.Destination = found.keys.Destination.Hash()
	return t
}

// ServiceName returns the name of the service that a tunnel becomes, unless another one has taken it.
func ServiceName(tunnel string) string {
	return uniqueName(tunnel, "proxy", func(string) bool { return false })
}
