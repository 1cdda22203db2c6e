// Package catalog is a directory of the plugins that an operator has registered: their programs,
// checksums and options.
//
//	c, err := catalog.Create("/var/lib/onelease/plugins")
//	e, err := c.Add(catalog.Entry{Name: "site", Version: "1.2"}, "./site")
//	held, err := c.Acquire("site") // as a Supervisor does at each start
//
// The directory contains catalog.toml, which lists the plugins, and a copy of each program named by
// its checksum, such as site-0123456789abcdef.plugin. A plugin is therefore replaced atomically,
// and its old program is kept while a supervisor holds a shared lock on the file, which it does
// across restarts.
//
// A catalog stores no secrets, but anyone who can write to it decides which programs Onelease runs.
// The directory and its programs must therefore belong to the current user or root, and must not be
// writable by anyone else.
package catalog
