package main

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"

	"github.com/onelease/onelease/backend"
)

// sqliteVersion makes sitePlugin return the plugin of serveSQLite.
const sqliteVersion = "sqlite"

// serveSQLite stores the query of each POST in SQLite. Other requests get the result of an integrity check, and all entries.
func serveSQLite(ctx context.Context, node backend.Node) error {
	dir, err := backend.StateDirectory(ctx)
	if err != nil {
		return err
	}
	run := func(statements string) ([]byte, error) {
		const keepLog = ".dbconfig no_ckpt_on_close on"
		return exec.Command("sqlite3", "-cmd", ".timeout 60000", "-cmd", keepLog, filepath.Join(dir, "notes.db"), statements).CombinedOutput()
	}
	if out, err := run("pragma journal_mode = wal; create table if not exists notes (entry primary key, body)"); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}

	return backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		statements := "pragma integrity_check; select entry from notes"
		if r.Method == http.MethodPost {
			statements = fmt.Sprintf("insert into notes values ('%s', randomblob(20000))", r.URL.RawQuery)
		}
		out, err := run(statements)
		if err != nil {
			w.WriteHeader(http.StatusInternalServerError)
		}
		w.Write(out)
	})).Serve(ctx, node)
}
