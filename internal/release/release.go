// Package release identifies the build of Onelease that a program contains: the number of its release,
// and its commit. Package test/released/releases lists the earlier releases.
//
//	fmt.Println(release.Current.Version, release.Current.Commit)
package release

import (
	"regexp"
	"runtime/debug"
	"strings"
)

// Number is the number of this release. packaging/build.sh reads it from this line.
const Number = "0.14"

const module = "github.com/onelease/onelease"

// A Build identifies one build of Onelease.
type Build struct {
	// Version is Number, or the version of the package that the program came in.
	Version string
	// Commit is "" if it is unknown, and ends in "-dirty" if the working tree was modified.
	Commit string
}

// Current is this program's Build. A main package may change it while it is initialized.
var Current = current()

func current() Build {
	info, _ := debug.ReadBuildInfo()
	return Of(info)
}

// pseudoVersion matches a module version that names a commit.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)

// Of returns the Build of a program, which may link Onelease as a library. info may be nil.
func Of(info *debug.BuildInfo) Build {
	b := Build{Version: Number}
	if info == nil {
		return b
	}
	if info.Main.Path == module {
		b.Commit = checkedOut(info)
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if b.Commit != "" || m.Path != module || m.Replace != nil {
			continue
		}
		if match := pseudoVersion.FindStringSubmatch(m.Version); match != nil {
			b.Commit = match[1]
		}
	}
	return b
}

// checkedOut returns the commit of the main module's working tree, or "".
func checkedOut(info *debug.BuildInfo) string {
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	commit := settings["vcs.revision"]
	if commit != "" && settings["vcs.modified"] == "true" {
		commit += "-dirty"
	}
	return commit
}

// String returns the version with the start of the commit, as one word such as "0.5+1a2b3c4d".
func (b Build) String() string {
	version := strings.Join(strings.Fields(b.Version), "-")
	commit := b.Commit[:min(len(b.Commit), 8)]
	if strings.Contains(version, commit) { // as a package's does
		return version
	}
	return version + "+" + commit
}
