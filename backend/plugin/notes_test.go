package plugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// A database has the notes in a table that is named after their format.
type database interface {
	read(format string) (string, error)
	add(format, note string) error
	// open creates the table, or converts the one that exists.
	open(format string) error
}

type boltNotes struct{ *bbolt.DB }

func (db boltNotes) read(format string) (notes string, err error) {
	err = db.View(func(tx *bbolt.Tx) error {
		if tx.Bucket([]byte(format)) == nil {
			return errors.New("unknown format")
		}
		notes = string(tx.Bucket([]byte(format)).Get([]byte("notes")))
		return nil
	})
	return notes, err
}

func (db boltNotes) add(format, note string) error {
	notes, err := db.read(format)
	if err != nil {
		return err
	}
	return db.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte(format)).Put([]byte("notes"), []byte(notes+note)) })
}

func (db boltNotes) open(format string) error {
	notes, err := db.read("v1")
	if _, unknown := db.read("v2"); unknown == nil || (err == nil && format == "v1") {
		return nil
	}
	return db.Update(func(tx *bbolt.Tx) error {
		_ = tx.DeleteBucket([]byte("v1")) // the database may be new
		return testkit.Must(tx.CreateBucket([]byte(format))).Put([]byte("notes"), []byte(notes))
	})
}

type sqliteNotes string

func (db sqliteNotes) run(statements string) (string, error) {
	out, err := exec.Command("sqlite3", "-cmd", ".timeout 10000", "-cmd", ".dbconfig no_ckpt_on_close on", string(db), statements).Output()
	_, result, _ := strings.Cut(string(out), "\n") // the first line confirms the setting
	return strings.ReplaceAll(result, "\n", ""), err
}

func (db sqliteNotes) read(format string) (string, error) { return db.run("select * from " + format) }

func (db sqliteNotes) add(format, note string) error {
	_, err := db.run(fmt.Sprintf("insert into %s values ('%s')", format, note))
	return err
}

func (db sqliteNotes) open(format string) error {
	if _, err := db.read("v2"); err == nil {
		return nil
	}
	statements := "pragma journal_mode = wal; create table if not exists v1 (note);"
	if format == "v2" {
		statements += "alter table v1 rename to v2"
	}
	_, err := db.run(statements)
	return err
}

// notesApp returns a plugin whose version is "DATABASE.FORMAT", with a trait after a further dot. After its migration
// it waits while the file "gate" exists beside its state directory.
func notesApp(version string) backend.Service {
	parts := append(strings.Split(version, "."), "")
	format, trait := parts[1], parts[2]
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		dir := testkit.Must(backend.StateDirectory(ctx))
		var db database = sqliteNotes(filepath.Join(dir, "db"))
		if parts[0] == "bbolt" {
			db = boltNotes{testkit.Must(bbolt.Open(filepath.Join(dir, "db"), 0o600, &bbolt.Options{Timeout: time.Millisecond}))}
		}
		if err := db.open(format); err != nil {
			return err
		}
		fmt.Println("migrated to", version)
		for _, err := os.Stat(dir + "/../gate"); err == nil; _, err = os.Stat(dir + "/../gate") {
			time.Sleep(10 * time.Millisecond)
		}
		if trait == "exits" {
			return errors.New("cannot continue")
		}

		return backend.HTTP(webPort, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			notes, err := db.read(format)
			if note, ok := strings.CutPrefix(r.URL.Path, "/add/"); ok {
				err = db.add(format, note)
			}
			if err != nil || trait == "broken" {
				w.WriteHeader(http.StatusInternalServerError)
			}
			io.WriteString(w, format+":"+notes)
		})).Serve(ctx, node)
	})
}

// serialApp returns a plugin whose handlers share one lock. The query is a duration or a path.
func serialApp() backend.Service {
	var mu sync.Mutex
	return backend.HTTP(webPort, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		duration, _ := time.ParseDuration(r.URL.RawQuery)
		mu.Lock()
		switch r.URL.Path {
		case "/bug":
			return
		case "/sleep":
			time.Sleep(duration)
		case "/compute":
			for end := time.Now().Add(duration); time.Now().Before(end); {
			}
		case "/file":
			content, err := os.ReadFile(r.URL.RawQuery)
			if err != nil {
				w.WriteHeader(http.StatusInternalServerError)
			}
			w.Write(content)
		case "/upload":
			io.Copy(io.Discard, r.Body)
		case "/download":
			w.Write(make([]byte, 16<<20))
		}
		io.WriteString(w, "ok")
		mu.Unlock()
	}))
}
