package machinetest

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
)

// A File is a machine's configuration file. Changes take effect at the next Start or Reload.
type File struct {
	// Name is the setting name, which is omitted if empty.
	Name string
	// Port is the port of the setting cluster.
	Port int
	// Router names the router, and Edge is the data directory of its edge.
	Router, Edge string
	// FollowRevisions is the setting of that name.
	FollowRevisions bool
	// DrainLimit is the setting of that name. It is short by default.
	DrainLimit string
	// Tables are the sites. A main site must be the first.
	Tables []*Table
}

// A Table is a site as one file describes it.
type Table struct {
	Site       *Site
	Name       string
	KeyFile    string // may be empty
	OneAtATime []string
	Private    blind.Auth
	// ServeWithoutMajority is the setting of that name.
	ServeWithoutMajority bool
	// Scheme is that of the proxy's target: http, the default, or tcp.
	Scheme string
	// Settings and Proxy are further lines of TOML for the site, and for its service.
	Settings, Proxy string
}

// Add adds a site with the settings that its operator intends.
func (f *File) Add(s *Site) *Table {
	table := &Table{Site: s, Name: s.Name, KeyFile: s.keyFile, OneAtATime: s.OneAtATime, Private: s.Private}
	table.ServeWithoutMajority = s.ServeWithoutMajority
	f.Tables = append(f.Tables, table)
	return table
}

// Remove removes a site.
func (f *File) Remove(s *Site) {
	f.Tables = slices.DeleteFunc(f.Tables, func(table *Table) bool { return table.Site == s })
}

// Table returns a site's table, or nil.
func (f *File) Table(s *Site) *Table {
	for _, table := range f.Tables {
		if table.Site == s {
			return table
		}
	}
	return nil
}

func (t *Table) write(text *strings.Builder) {
	service := "service"
	if t.Name != upprocess.MainSite {
		fmt.Fprintf(text, "[[site]]\nname = %q\n", t.Name)
		service = "site.service"
	}
	writeString(text, "keys", t.KeyFile)
	writeString(text, "private", string(t.Private))
	fmt.Fprintln(text, t.Settings)
	if t.ServeWithoutMajority {
		fmt.Fprintln(text, "serve-without-majority = true")
	}
	if len(t.OneAtATime) > 0 {
		fmt.Fprintf(text, "one-at-a-time = [\"%s\"]\n", strings.Join(t.OneAtATime, `", "`))
	}

	fmt.Fprintf(text, "[[%s]]\nbuiltin = \"proxy\"\n[%[1]s.settings]\n", service)
	fmt.Fprintf(text, "target = \"%s://%s\"\nport = 80\n%s\n", cmp.Or(t.Scheme, "http"), t.Site.target(), t.Proxy)
}

// WriteFile writes the machine's file without a reload, and returns its path.
func (m *Machine) WriteFile() string {
	var text strings.Builder
	fmt.Fprintf(&text, "dir = %q\ncluster = %q\n", m.Dir, m.Address())
	writeString(&text, "drain-limit", cmp.Or(m.File.DrainLimit, "10s"))
	fmt.Fprintln(&text, "follow-revisions =", m.File.FollowRevisions)
	writeString(&text, "name", m.File.Name)
	writeString(&text, "join", m.tokenFile)
	for _, table := range m.File.Tables {
		table.write(&text)
	}
	fmt.Fprintf(&text, "[[own-router]]\nname = %q\nedge = %q\n", m.File.Router, m.File.Edge)
	return testkit.WriteFile(m.w.t, filepath.Join(m.w.dir, m.Name+".toml"), text.String(), 0o644)
}

// readFile writes the machine's file, and reads it as the command does.
func (m *Machine) readFile() (upprocess.Config, error) {
	path := m.WriteFile()
	config := upprocess.Default()
	config.File = path
	if _, err := tomlconf.ReadFile(path, &config); err != nil {
		return config, err
	}
	return config, config.Check()
}

// writeString writes a setting, unless it is empty.
func writeString(text *strings.Builder, key, value string) {
	if value != "" {
		fmt.Fprintf(text, "%s = %q\n", key, value)
	}
}
