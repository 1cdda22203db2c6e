package confine

import (
	"os"
	"slices"
	"strings"
)

// An offline program has no sockets but Unix sockets. It must not reach a daemon there that resolves names for it.

var (
	// resolverDirs have the sockets of those daemons. systemd-resolved also answers on the system bus.
	resolverDirs = []string{
		"/run/avahi-daemon", "/run/dbus", "/run/nscd", "/run/nslcd", "/run/samba/winbindd", "/run/systemd/resolve",
		"/var/lib/sss/pipes", "/var/run/nscd",
	}
	// nameServiceFile tells the C library which modules resolve names. Without it, that uses only "files" and "dns".
	nameServiceFile = "/etc/nsswitch.conf"
	// harmlessModules ask no daemon that has the network.
	harmlessModules = []string{"files", "dns", "myhostname", "mymachines"}
)

// skipNscd is a variable with which the C library does not ask nscd for hosts, whatever nameServiceFile says.
const skipNscd = "LOCALDOMAIN="

// NewOfflineView is like NewView, for a program that has no network.
func NewOfflineView(hidden, shown, named []string) *View {
	v := NewView(slices.Concat(hidden, resolverPaths()), shown, named)
	v.isOffline = true
	return v
}

// resolverPaths returns what an offline View hides. If it cannot hide the resolvers' sockets, it hides the file that
// leads the C library to them.
func resolverPaths() []string {
	if HidesSockets() {
		return resolverDirs
	}
	content, _ := os.ReadFile(nameServiceFile) // then the program cannot read it either
	if namesResolver(string(content)) {
		return []string{nameServiceFile}
	}
	return nil
}

// namesResolver reports whether the text of nsswitch.conf has a module for hosts that may ask a daemon.
func namesResolver(text string) bool {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		database, modules, _ := strings.Cut(line, ":")
		if strings.TrimSpace(database) != "hosts" {
			continue
		}

		for _, word := range strings.Fields(modules) {
			isAction := strings.HasPrefix(word, "[") && strings.HasSuffix(word, "]") // such as [NOTFOUND=return]
			if !isAction && !slices.Contains(harmlessModules, word) {
				return true
			}
		}
	}
	return false
}

// IsOffline reports whether v is the result of NewOfflineView.
func (v *View) IsOffline() bool { return v.isOffline }

// OnNetworkDenial sets a function that is called whenever the program is denied a socket. It must be called before Start.
func (v *View) OnNetworkDenial(notify func()) { v.onDenial = notify }

// MayLackNetwork reports whether the program was denied a socket. Where the kernel does not report that, it is true for
// any offline program.
func (v *View) MayLackNetwork() bool { return v.mayLackNetwork.Load() }

func (v *View) noteDenial() {
	v.mayLackNetwork.Store(true)
	if v.onDenial != nil {
		v.onDenial()
	}
}
