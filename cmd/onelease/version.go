package main

import (
	"cmp"
	"fmt"
	"io"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/release"
)

// version and commit are set by package builds (-X main.version=...). They override release.Current.
var version, commit string

func init() { release.Current = withLinkerFlags(release.Current) }

func withLinkerFlags(b release.Build) release.Build {
	return release.Build{Version: cmp.Or(version, b.Version), Commit: cmp.Or(commit, b.Commit)}
}

func versionCommand() *cobra.Command {
	var j jsonFlag
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Long: `Version prints the number of the release, the commit, the Go version and the platform; include
them in bug reports.`,
		Example: `  onelease version
  onelease version --json`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return j.show(cmd, versionOf(release.Current))
		},
	}
	j.add(cmd)
	return cmd
}

// addVersionFlag adds --version to the root command. It prints the same text as "onelease version".
func addVersionFlag(root *cobra.Command) {
	v := versionOf(release.Current)
	var text strings.Builder
	v.text(&text)
	root.Version = v.Version
	root.SetVersionTemplate(text.String())
}

// A versionView identifies the program.
type versionView struct {
	Version string `json:"version"`
	Commit  string `json:"commit"` // "" if unknown; ends in "-dirty" if the working tree was modified
	Go      string `json:"go"`
	System  string `json:"system"` // GOOS/GOARCH
}

func versionOf(b release.Build) versionView {
	return versionView{b.Version, b.Commit, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
}

func (v versionView) text(w io.Writer) {
	fmt.Fprintf(w, "onelease %s\ncommit %s\n%s %s\n", v.Version, cmp.Or(v.Commit, "unknown"), v.Go, v.System)
}

var _ view = versionView{}
