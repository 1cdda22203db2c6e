package changes

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/userfile"
)

// writeInterval is the delay between a writer's posts to one port.
const writeInterval = 400 * time.Millisecond

// A ledger holds the notes that plugins have acknowledged.
type ledger struct {
	mu   sync.Mutex
	sent int
	// notes has for each note the memory of the process that holds it, or "" if it was written to a file.
	notes map[string]string
}

func (l *ledger) next() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent++
	return fmt.Sprint("note-", l.sent)
}

func (l *ledger) add(note, memory string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.notes == nil {
		l.notes = map[string]string{}
	}
	l.notes[note] = memory
}

// keepWriting has a visitor post to each port on which either definition has a plugin, until stop is called. It returns
// once those in force have stored a note.
func (r *run) keepWriting(next definition) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	_, addresses := r.report()
	visitor := r.openVisitor("writer")
	var writers sync.WaitGroup
	var awaited []chan struct{}
	for _, s := range r.now {
		for _, port := range ports {
			isInForce := s.hasPluginAt(port)
			if !isInForce && !next.site(s.name).hasPluginAt(port) {
				continue
			}
			stored := make(chan struct{})
			if isInForce {
				awaited = append(awaited, stored)
			}
			noteStored := sync.OnceFunc(func() { close(stored) })
			writers.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(writeInterval) {
					note := r.ledger.next()
					ctx, cancel := context.WithTimeout(ctx, visitTimeout)
					page, _ := request(ctx, visitor, http.MethodPost, addresses[s.name], port, "/?"+note)
					if memory, ok := strings.CutPrefix(page, "200 stored"); ok {
						r.ledger.add(note, memory)
						noteStored()
					}
					cancel()
				}
			})
		}
	}
	stop = sync.OnceFunc(func() {
		cancel()
		writers.Wait()
		visitor.Close()
	})
	r.t.Cleanup(stop)

	for _, stored := range awaited {
		select {
		case <-stored:
		case <-time.After(settleTimeout):
			r.t.Fatal("a plugin stores no note")
		}
	}
	return stop
}

// serviceDirs returns the directories of the services that a machine has or had.
func (m *machine) serviceDirs() []string {
	main, _ := filepath.Glob(filepath.Join(m.state(), "services", "[a-z]*"))
	others, _ := filepath.Glob(filepath.Join(m.state(), "sites", "*", "services", "[a-z]*"))
	return append(main, others...)
}

func (m *machine) dataDir(site string, v service) string {
	if site == mainSite {
		return filepath.Join(m.state(), "services", v.called(), "data")
	}
	return filepath.Join(m.state(), "sites", site, "services", v.called(), "data")
}

// conversions returns the formats that the data of each service has had, by the file that lists them.
func conversions(machines ...*machine) facts {
	f := facts{}
	for _, m := range machines {
		for _, dir := range m.serviceDirs() {
			path := filepath.Join(dir, "data", "formats")
			if formats, err := os.ReadFile(path); err == nil {
				f[path] = string(formats)
			}
		}
	}
	return f
}

// checkNotConverted fails if a refused definition has changed data that existed before.
func (r *run) checkNotConverted(name string, before facts, machines []*machine) {
	for path, formats := range conversions(machines...) {
		if was, existed := before[path]; existed && formats != was {
			r.t.Fatalf("%s was rejected, but %s = %q, want %q", name, path, formats, was)
		}
	}
}

// notesOf returns the notes in a directory, or in the memory of the plugin that will save them there.
func notesOf(dir string) []byte {
	conn, err := net.Dial("unix", "@"+dir)
	if err != nil {
		content, _ := os.ReadFile(filepath.Join(dir, "notes"))
		return content
	}
	defer conn.Close()
	content, _ := io.ReadAll(conn)
	return content
}

// checkNotes fails unless each acknowledged note is served, or lies in a directory that a command has named. It also
// fails if copies pile up.
func (r *run) checkNotes(name string) {
	found := map[string]bool{}
	collect := func(dir, format string) {
		for line := range strings.Lines(string(notesOf(dir))) {
			if own, note, _ := strings.Cut(strings.TrimSpace(line), " "); own == format || format == "" {
				found[note] = true
			}
		}
	}

	for _, m := range r.deployment.machines {
		s, _ := m.status()
		if r.restarts > 0 { // the command may have died, or missed a machine
			fmt.Fprintln(&r.named, s.Checks)
		}
		named := r.commands.String() + r.named.String()
		for _, site := range r.now {
			for _, v := range site.plugins() {
				collect(m.dataDir(site.name, v), v.text)
			}
		}
		for _, dir := range m.serviceDirs() {
			all, _ := filepath.Glob(filepath.Join(dir, "data*"))
			for _, path := range all {
				if slices.ContainsFunc([]string{":", ",", ";", "\n", "}", " "}, func(end string) bool { return strings.Contains(named, path+end) }) {
					collect(path, "")
				}
			}
			for _, kind := range []string{"data.before-*", "data.displaced-*"} {
				if copies, _ := fs.Glob(os.DirFS(dir), kind); len(copies) > 2 {
					r.t.Fatalf("after %s, %s has the copies %q, want at most two", name, dir, copies)
				}
			}
		}
	}
	for note, memory := range r.ledger.notes {
		switch {
		case found[note]:
		case r.wasKilledUnsaved(memory):
			delete(r.ledger.notes, note)
		default:
			r.t.Fatalf("after %s, %s is neither served nor in a directory that a command has named", name, note)
		}
	}
}

// wasKilledUnsaved reports whether a plugin's memory was lost with a machine that this step has killed. Nothing can
// save those notes.
func (r *run) wasKilledUnsaved(memory string) bool {
	hasSaved := func(m *machine) bool { return strings.Contains(m.log.String(), "saved what was"+memory) }
	return memory != "" && r.restarts > 0 && !slices.ContainsFunc(r.deployment.machines, hasSaved)
}

// survivors describes the processes and services that run although the definition in force lacks them.
func (r *run) survivors() (problems []string) {
	var plugins, services int
	for _, s := range r.now {
		plugins, services = plugins+len(s.plugins()), services+len(s.services)
	}
	var environments []byte
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		content, _ := os.ReadFile(file)
		environments = append(environments, content...)
	}

	for _, m := range r.deployment.machines {
		running := plugins - m.standingBy()
		if n := bytes.Count(environments, []byte("STATE_DIRECTORY="+m.state()+"/")); n != running {
			problems = append(problems, fmt.Sprintf("%s has %d processes of plugins, want %d", m.name, n, running))
		}
		log := m.log.String()
		log = log[max(0, strings.LastIndex(log, exitMark)):]
		if n := strings.Count(log, "service started") - strings.Count(log, "service stopped"); n != services {
			problems = append(problems, fmt.Sprintf("%s runs %d services, want %d", m.name, n, services))
		}
	}
	return problems
}

// standingBy counts the plugins whose data other machines have.
func (m *machine) standingBy() (n int) {
	s, _ := m.status() // the report shows an error
	for _, site := range s.sites() {
		for _, v := range site.Backend.Services {
			if v.StandsBy != "" {
				n++
			}
		}
	}
	return n
}

// followLists moves the data of each site whose next list lacks its machine, as the refusal of that list advises.
func (r *run) followLists(next definition) {
	s, _ := r.deployment.machines[0].status()
	for _, c := range s.Checks {
		name, isChoice := strings.CutSuffix(c.Name, "chosen")
		holder, rest, hasData := strings.Cut(c.Text, " serves alone, since it has the site's data")
		site := next.site(cmp.Or(strings.TrimSuffix(name, "/"), mainSite))
		hasList := strings.Contains(rest, "order of preference")
		if !isChoice || hasList || site == nil || site.oneAtATime == nil {
			continue
		}
		if hasData && holder != site.oneAtATime[0] {
			r.choose(site.name, site.oneAtATime[0])
		}
	}
}

// hasUnmanagedFiles reports whether the machine has live data of one of a definition's unmanaged plugins.
func (m *machine) hasUnmanagedFiles(def definition) bool {
	return slices.ContainsFunc(def, func(s site) bool {
		return slices.ContainsFunc(s.plugins(), func(v service) bool {
			service := filepath.Dir(m.dataDir(s.name, v))
			isOlderCopy := userfile.Exists(filepath.Join(service, "../../not-live"))
			return v.unmanaged && !isOlderCopy && userfile.Exists(filepath.Join(service, "versions"))
		})
	})
}
