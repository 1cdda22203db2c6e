// Package addressbook resolves I2P host names from hosts.txt files, subscriptions and the address
// books of edges, in that order. Stock routers have address books of their own; Onelease routers have none.
//
//	book, err := addressbook.Open(addressbook.Names{Hosts: []string{"hosts.txt"}}, edges, connect, log)
//	defer book.Close()
//	dest, ok := book.Lookup(ctx, "example.i2p", host.Lookup)
//
// This package is unsupported: any release may change, move or delete it.
package addressbook

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

// Names lists the sources of host names. The zero value has none. It mirrors onelease.Names.
// Its tags define the keys and flags of the commands.
type Names struct {
	// Hosts are hosts.txt files, which are read again when they change. The first entry for a name wins.
	Hosts []string `toml:"hosts" value:"file" example:"/etc/onelease/hosts.txt" comment:"hosts.txt file that resolves host names"`
	// Subscriptions are URLs of hosts.txt feeds in I2P, for names that Hosts lack.
	Subscriptions []string `toml:"subscriptions" flag:"subscription" value:"URL" example:"http://reg.i2p/hosts.txt" comment:"URL of a hosts.txt feed to fetch over I2P twice a day"`
	// HostsCache is the file that keeps the names from Subscriptions across restarts.
	HostsCache string `toml:"hosts-cache" value:"file" example:"/var/lib/onelease/subscribed.txt" comment:"file that keeps subscribed names across restarts"`
}

// Empty reports whether c has no source.
func (c Names) Empty() bool { return len(c.Hosts) == 0 && len(c.Subscriptions) == 0 }

// Validate returns an error for the first invalid setting. It reads no file.
func (c Names) Validate() error {
	for _, s := range c.Subscriptions {
		u, err := url.Parse(s)
		if err != nil || u.Scheme != "http" || u.User != nil || !strings.HasSuffix(i2p.HostName(u.Hostname()), ".i2p") {
			return tomlconf.At(errors.New("subscriptions are fetched over I2P only: want http://NAME.i2p/PATH, without a user name"), "subscriptions")
		}
	}
	if c.HostsCache != "" && len(c.Subscriptions) == 0 {
		return tomlconf.At(errors.New("hosts-cache has no effect without subscriptions"), "hosts-cache")
	}
	return nil
}

// A Book resolves host names. It is safe for concurrent use. A nil Book knows no name.
type Book struct {
	config  Names
	edges   Edges
	connect Connect
	log     *slog.Logger

	stop    context.CancelFunc
	running sync.WaitGroup
	fetched chan struct{} // closed once each subscription has been tried

	saveMu sync.Mutex // held while the cache is written

	mu         sync.Mutex
	files      []*hostsFile
	subscribed map[string]i2p.Destination
	edgeBooks  map[string]*edgeBook // by directory
}

// Edges returns the current data directories of the i2pds whose address books are used.
type Edges func() []string

// Open reads the files of c, and starts to fetch its subscriptions. It returns nil if c is empty and
// edges is nil.
func Open(c Names, edges Edges, connect Connect, log *slog.Logger) (*Book, error) {
	hasSource := !c.Empty() || edges != nil
	if err := c.Validate(); err != nil || !hasSource {
		return nil, err
	}
	b := &Book{
		config:     c,
		edges:      edges,
		connect:    connect,
		log:        log.With("part", "names"),
		fetched:    make(chan struct{}),
		subscribed: map[string]i2p.Destination{},
		edgeBooks:  map[string]*edgeBook{},
	}
	for _, path := range c.Hosts {
		f := &hostsFile{path: path}
		if err := f.refresh(b.log); err != nil {
			return nil, err
		}
		b.files = append(b.files, f)
	}
	if err := b.loadCache(); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	b.stop = stop
	b.running.Go(func() { b.subscribe(ctx) })
	return b, nil
}

// Close stops fetching.
func (b *Book) Close() {
	if b != nil {
		b.stop()
		b.running.Wait()
	}
}

// A Find function looks up a b32 or b33 address in the netDB.
type Find func(ctx context.Context, address string) (i2p.Destination, error)

// Lookup returns the Destination of a host name. For a name that the files lack, it waits until the
// subscriptions have been tried once, or ctx is done. It calls find if an edge has only the name's address.
func (b *Book) Lookup(ctx context.Context, name string, find Find) (i2p.Destination, bool) {
	if name = i2p.HostName(name); b == nil || checkName(name) != nil {
		return i2p.Destination{}, false
	}
	if dest, ok := b.find(name); ok {
		return dest, true
	}
	select {
	case <-b.fetched:
	case <-ctx.Done():
	}
	if dest, ok := b.find(name); ok {
		return dest, true
	}

	edge, address := b.findAtEdges(name)
	if edge == nil {
		return i2p.Destination{}, false
	}
	if dest, ok := edge.destination(address); ok {
		return dest, true
	}
	if dest, err := find(ctx, address); err == nil && hasAddress(dest, address) {
		return dest, true
	}
	return i2p.Destination{}, false
}

// findAtEdges returns the first edge that knows a name, and the name's address there.
func (b *Book) findAtEdges(name string) (*edgeBook, string) {
	if b.edges == nil {
		return nil, ""
	}
	dirs := b.edges()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, dir := range dirs {
		if b.edgeBooks[dir] == nil {
			b.edgeBooks[dir] = &edgeBook{dir: dir}
		}
		if address, ok := b.edgeBooks[dir].address(name, b.log); ok {
			return b.edgeBooks[dir], address
		}
	}
	return nil, ""
}

func (b *Book) find(name string) (i2p.Destination, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.files {
		err := f.refresh(b.log)
		if err != nil && !f.failed {
			b.log.Warn("cannot read hosts file; keeping its last entries", "err", err)
		}
		f.failed = err != nil
		if dest, ok := f.names[name]; ok {
			return dest, true
		}
	}
	dest, ok := b.subscribed[name]
	return dest, ok
}

// A hostsFile is the last readable version of a hosts.txt file.
type hostsFile struct {
	path   string
	info   os.FileInfo // of the last version, readable or not
	names  map[string]i2p.Destination
	err    error // from reading that version
	failed bool  // an error has been logged
}

// refresh reads the file if it has changed.
func (f *hostsFile) refresh(log *slog.Logger) error {
	info, err := os.Stat(f.path)
	if err != nil {
		return fmt.Errorf("hosts file: %w", err)
	}
	if !isSameVersion(f.info, info) {
		f.info, f.err = info, f.read(log)
	}
	return f.err
}

// isSameVersion reports whether a file is unchanged since known, which may be nil.
func isSameVersion(known, current os.FileInfo) bool {
	return known != nil && os.SameFile(known, current) && known.ModTime().Equal(current.ModTime()) && known.Size() == current.Size()
}

func (f *hostsFile) read(log *slog.Logger) error {
	content, err := userfile.Read(f.path, maxFile, "hosts file")
	if err != nil {
		return err
	}
	entries, skipped := parseHosts(string(content))
	if skipped != nil && len(entries) == 0 {
		return userfile.Mistake(fmt.Errorf("hosts file %s has no valid entry: %w", f.path, skipped))
	}
	if skipped != nil {
		log.Warn("skipped invalid lines in hosts file", "file", f.path, "err", skipped)
	}
	f.names = make(map[string]i2p.Destination, len(entries))
	for _, e := range entries {
		e.addTo(f.names)
	}
	return nil
}

// addTo adds e to names. A known name changes only if its current Destination has signed the
// change.
func (e entry) addTo(names map[string]i2p.Destination) (changed bool) {
	if names[e.name] != e.replaces && !names[e.name].IsZero() {
		return false
	}
	names[e.name] = e.dest
	return true
}
