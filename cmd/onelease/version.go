package main

import (
	"cmp"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/cluster/roster"
)

// version and commit are set by package builds (-X main.version=...). If they are empty, the module
// and VCS information that go build embeds is used.
var version, commit string

func init() {
	if version != "" {
		roster.Version = strings.Join(strings.Fields(version), "-")
	}
}

func versionCommand() *cobra.Command {
	var j jsonFlag
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Long: `Version prints the version, commit, Go version and platform; include them in bug reports.
The version is "devel" except in packages and released modules.`,
		Example: `  onelease version
  onelease version --json`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			info, _ := debug.ReadBuildInfo()
			return j.show(cmd, versionOf(info))
		},
	}
	j.add(cmd)
	return cmd
}

// addVersionFlag adds --version to the root command. It prints the same text as "onelease version".
func addVersionFlag(root *cobra.Command) {
	info, _ := debug.ReadBuildInfo()
	v := versionOf(info)
	var text strings.Builder
	v.text(&text)
	root.Version = v.Version
	root.SetVersionTemplate(text.String())
}

// A versionView identifies the program.
type versionView struct {
	Version string `json:"version"` // "devel" if the build has no version
	Commit  string `json:"commit"`  // "" if unknown; ends in "-dirty" if the working tree was modified
	Go      string `json:"go"`
	System  string `json:"system"` // GOOS/GOARCH
}

// versionOf returns the version set at link time, and takes missing values from info, which may be
// nil.
func versionOf(info *debug.BuildInfo) versionView {
	v := versionView{version, commit, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
	if info == nil {
		info = new(debug.BuildInfo)
	}
	settings := make(map[string]string)
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if v.Commit == "" {
		v.Commit = settings["vcs.revision"]
		if v.Commit != "" && settings["vcs.modified"] == "true" {
			v.Commit += "-dirty"
		}
	}
	module := info.Main.Version
	if module == "(devel)" {
		module = ""
	}
	v.Version = cmp.Or(v.Version, module, "devel")
	return v
}

func (v versionView) text(w io.Writer) {
	fmt.Fprintf(w, "onelease %s\ncommit %s\n%s %s\n", v.Version, cmp.Or(v.Commit, "unknown"), v.Go, v.System)
}

var _ view = versionView{}
