package solo

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// crashDir is the environment variable that names the directory in which a child process commits
// records until it is killed.
const crashDir = "ONELEASE_CHILD_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(crashDir); dir != "" {
		fmt.Println(issueForever(dir))
		os.Exit(1)
	}
	os.Exit(panictest.Run(m))
}

// issueForever commits records, and prints the term and seq of each.
func issueForever(dir string) error {
	s, err := Open(dir)
	if err != nil {
		return err
	}
	for {
		seq := s.State().Destination(ledgertest.Hash(1)).LastSeq + 1
		r, err := s.Apply(context.Background(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(seq, "")))
		if err != nil {
			return err
		}
		fmt.Println(r.Term, r.Seq)
	}
}

// TestKilled repeatedly kills a process with SIGKILL during commits. It checks that no acknowledged
// record is issued twice, and that each start has a later term.
func TestKilled(t *testing.T) {
	dir := t.TempDir()
	var term, seq uint64
	for range 8 {
		first := true
		for _, line := range killedAfter(t, dir, 5) {
			var nextTerm, next uint64
			if _, err := fmt.Sscan(line, &nextTerm, &next); err != nil {
				t.Fatalf("child printed %q, want a term and a seq", line)
			}
			if next <= seq || (nextTerm > term) != first {
				t.Fatalf("seq %d of term %d was followed by seq %d of term %d, want a higher seq and a new term only after a restart", seq, term, next, nextTerm)
			}
			term, seq, first = nextTerm, next, false
		}
	}
	s := open(t, dir)
	if d := s.State().Destination(ledgertest.Hash(1)); d.LastSeq < seq {
		t.Errorf("state has seq %d, want at least the acknowledged %d", d.LastSeq, seq)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, ".new-*")); len(left) > 0 {
		t.Errorf("temporary files left after crashes: %v", left)
	}
}

// killedAfter runs a child process, kills it after the given number of lines, and returns its
// output.
func killedAfter(t *testing.T, dir string, lines int) (all []string) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), crashDir+"="+dir)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for scanner := bufio.NewScanner(out); scanner.Scan(); {
		if all = append(all, scanner.Text()); len(all) == lines {
			cmd.Process.Kill()
		}
	}
	cmd.Wait()
	if len(all) < lines {
		t.Fatalf("child exited before it was killed; output: %v", all)
	}
	return all
}
