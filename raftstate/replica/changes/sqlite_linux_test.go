package changes

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestCutsOfABusySQLite cuts at arbitrary moments. Each cut must be a sound database with all that was confirmed before.
func TestCutsOfABusySQLite(t *testing.T) {
	switches.SkipUnlessLong(t)
	for _, journal := range []string{"wal", "delete"} {
		t.Run(journal, func(t *testing.T) {
			onEachPlace(t, func(t *testing.T, where place) {
				s := newSite(t, where)
				pid, confirmed := s.startSQLite(journal)

				var rows int64
				for range 15 {
					testkit.Until(t, "SQLite has confirmed a row", func() bool { return confirmed.Load() > rows })
					rows = confirmed.Load()
					s.passFrozen(pid)
					s.checkout(s.copy)

					query := fmt.Sprintf("pragma integrity_check; select count(*) >= %d from t;", rows)
					out, err := exec.Command("sqlite3", filepath.Join(s.copy, "db"), query).CombinedOutput()
					if string(out) != "ok\n1\n" {
						t.Fatalf("check of a cut after %d rows = %q, %v, want a sound database with all of them", rows, out, err)
					}
				}
			})
		})
	}
}

// startSQLite inserts rows until the test ends, and counts those that have been committed.
func (s *site) startSQLite(journal string) (pid int, confirmed *atomic.Int64) {
	cmd := exec.Command("sqlite3", s.path("db"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // passFrozen freezes a process group
	in, out := testkit.Must(cmd.StdinPipe()), testkit.Must(cmd.StdoutPipe())
	testkit.Check(s, cmd.Start())
	s.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	})

	confirmed = new(atomic.Int64)
	go func() {
		lines := bufio.NewScanner(out)
		fmt.Fprintf(in, "pragma journal_mode = %s; create table t(v); create index i on t(v);\n", journal)
		for lines.Scan() {
			if lines.Text() == "done" {
				confirmed.Add(1)
			}
			fmt.Fprintln(in, "insert into t values (randomblob(100)); select 'done';")
		}
	}()
	return cmd.Process.Pid, confirmed
}
