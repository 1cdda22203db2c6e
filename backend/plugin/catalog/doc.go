// Package catalog is a directory of the plugins that an operator has registered: their programs,
// checksums and options.
//
//	c, err := catalog.Create("/var/lib/onelease/plugins")
//	e, err := c.Add(catalog.Entry{Name: "site", Version: "1.2"}, "./site")
//	held, err := c.Acquire("site") // as a Supervisor does at each start
//
// The directory has catalog.toml, which lists the plugins, and each program as a copy named by its
// checksum, such as site-0123456789abcdef.plugin. So a plugin is replaced atomically, and its old
// program stays while a supervisor holds a shared lock on the file, which it does across restarts.
//
// It does not store secrets, and anybody who can write to it decides which programs Onelease runs.
// Therefore the directory and its programs must belong to our user or root, and nobody else may
// write to them.
package catalog
