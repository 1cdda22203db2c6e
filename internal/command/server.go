package command

import (
	"maps"
	"path/filepath"

	"github.com/onelease/onelease/internal/family"
)

const (
	// RunnerName is the name under which this program is the plugin that runs a Server.
	RunnerName = "onelease-runner"
	// ServerVariable gives that plugin its Server in JSON.
	ServerVariable = "ONELEASE_SERVER"
)

// A Server is a process for the runner to start. It gets the runner's variables, apart from those in Omit.
type Server struct {
	Path string   `json:"path"`
	Args []string `json:"args"`
	// Version is what the status shows.
	Version string        `json:"version"`
	Mark    uint64        `json:"mark"` // of the runner's family
	Limits  family.Limits `json:"limits"`
	Omit    []string      `json:"omit"`
}

// A Setting is what the processes of an installed Version get.
type Setting struct {
	Variables Variables
	// Env has the variables, and the operator's own with their values.
	Env []string

	version *Version
	bin     string // the directory of a copied program, or ""
}

// Setting returns the Setting of a version that is installed in parent. It adds ${SOCKET} and ${FILES} to the variables.
// env has the operator's own.
func (v *Version) Setting(parent string, given Variables, env []string) *Setting {
	s := &Setting{Variables: maps.Clone(given), version: v}
	s.Variables[Socket] = filepath.Join(given[RuntimeDirectory], "socket")
	if v.Files != "" {
		s.Variables[Files] = filepath.Join(v.Dir(parent), filesName)
	}
	s.Env = append(s.Variables.Environment(), s.Variables.ExpandAll(env)...)

	if v.Program != "" { // for the server's scripts and tools
		s.bin = filepath.Join(v.Dir(parent), binName)
		s.Env = append(s.Env, "PATH="+s.bin+":"+searchPath(s.Env))
	}
	return s
}

// Resolve returns the path of a program, and its arguments without variables. The name of a copied program stands for
// the copy. Any other relative path is left for the process's working directory.
func (s *Setting) Resolve(args []string) (path string, expanded []string, err error) {
	expanded = s.Variables.ExpandAll(args)
	switch name := expanded[0]; {
	case s.bin != "" && name == s.version.Args[0]:
		expanded[0] = filepath.Join(s.bin, filepath.Base(name)) // programs find themselves by that
		return expanded[0], expanded, nil
	case IsCopied(name):
		return name, expanded, nil
	}

	path, err = Find(expanded[0], s.Env)
	return path, expanded, err
}
