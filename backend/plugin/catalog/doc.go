// Package catalog is the format in which plugins are stored: a directory of programs with their
// checksums, settings and limits. A supervisor keeps its confirmed versions in one, and a revision
// or an operator's directory may hold one too. To run a program, set plugin.Config.Path instead.
//
//	c, err := catalog.Open(dir)
//	held, err := c.Acquire("confirmed") // as a Supervisor does to return to that version
//
// The directory contains catalog.toml, which lists the plugins, and a copy of each program named by
// its checksum, such as site-0123456789abcdef.plugin. A plugin is therefore replaced atomically,
// and its old program is kept while a supervisor holds a shared lock on the file, which it does
// across restarts.
//
// Anyone who can write to a catalog decides which programs Onelease runs. The directory and its
// programs must therefore belong to the current user or root, and must not be writable by anyone else.
package catalog
