// Command notesplugin is a plugin with a SQLite database, for the tests and benchmarks of moves. It needs the program
// sqlite3.
//
//	POST /?NOTE  stores a note, updates 50 random rows of the table ballast, and responds like GET
//	GET /        responds with all notes, one on each line
//	GET /check   responds with the result of an integrity check
package main

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/onelease/onelease/backend"
)

const (
	schema = "pragma journal_mode = wal; create table if not exists notes (entry); create table if not exists ballast (body)"
	list   = "select entry from notes"
	churn  = `update ballast set body = randomblob(length(body)) where rowid in (
		with recursive n(i) as (select 1 union all select i + 1 from n where i < 50)
		select 1 + abs(random()) % (select max(rowid) from ballast) from n)`
)

func serve(ctx context.Context, node backend.Node) error {
	dir, err := backend.StateDirectory(ctx)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	run := func(statements string) ([]byte, error) {
		mu.Lock()
		defer mu.Unlock()
		return exec.Command("sqlite3", "-bail", "-cmd", ".timeout 60000", filepath.Join(dir, "notes.db"), statements).CombinedOutput()
	}
	if out, err := run(schema); err != nil {
		return fmt.Errorf("create the tables: %w: %s", err, out)
	}

	return backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		statements := list
		switch {
		case r.Method == http.MethodPost:
			note := strings.ReplaceAll(r.URL.RawQuery, "'", "''")
			statements = fmt.Sprintf("begin; insert into notes values ('%s'); %s; commit; %s", note, churn, list)
		case r.URL.Path == "/check":
			statements = "pragma integrity_check"
		}

		out, err := run(statements)
		if err != nil {
			w.WriteHeader(http.StatusInternalServerError)
		}
		w.Write(out)
	})).Serve(ctx, node)
}

func main() { backend.Serve(backend.ServiceFunc(serve)) }
