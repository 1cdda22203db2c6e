package cluster_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// diskSize is the size of the tmpfs that the test fills.
const diskSize = "16m"

// simulateFullDisk temporarily moves a balancer's log to a small disk and fills that disk.
func (w *chaosWorld) simulateFullDisk(p *process) {
	w.t.Helper()
	wasLeader := p == w.leader()
	dir := filepath.Join(p.cfg.Dir, "raft")
	p.stop()
	if err := moveToDisk(dir); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = unix.Unmount(dir, 0) }) // fails harmlessly if already unmounted
	p.start()
	w.settle()
	if wasLeader {
		w.until(consensusTimeout, "leadership is transferred back", func() bool { return p == w.currentLeader() || w.handOver(p) == nil })
		w.settle()
	}
	lastToken, began := w.history.highestToken(), time.Now()
	fillerPath := filepath.Join(dir, "full")
	if err := fill(fillerPath); err != nil {
		w.t.Fatal(err)
	}
	w.until(time.Minute, "the balancer notices that its disk is full", func() bool {
		return p.logged("no space left")
	})
	w.holdFault(partitionDuration())
	w.ops.setPolicy()
	if wasLeader {
		w.awaitFailover(lastToken, began)
	}
	w.t.Logf("balancer running with a full disk: %v", p.running())
	if err := os.Remove(fillerPath); err != nil {
		w.t.Fatal(err)
	}
	p.stop()
	if err := moveFromDisk(dir); err != nil {
		w.t.Fatal(err)
	}
	p.start()
}

// moveToDisk mounts a small disk over dir and copies the contents of dir to it.
func moveToDisk(dir string) error {
	oldDir := dir + ".old"
	if err := errors.Join(os.Rename(dir, oldDir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	if err := unix.Mount("balancer", dir, "tmpfs", 0, "size="+diskSize+",mode=0700"); err != nil {
		return err
	}
	return errors.Join(copyTree(dir, oldDir), os.RemoveAll(oldDir))
}

// moveFromDisk reverses moveToDisk.
func moveFromDisk(dir string) error {
	newDir := dir + ".new"
	if err := copyTree(newDir, dir); err != nil {
		return err
	}
	return errors.Join(unix.Unmount(dir, 0), os.Remove(dir), os.Rename(newDir, dir))
}

// copyTree copies a directory tree as sparse files. Otherwise a file could grow into its
// preallocated space without noticing that the disk is full.
func copyTree(to, from string) error {
	return filepath.WalkDir(from, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := filepath.Join(to, path[len(from):])
		if d.IsDir() {
			return os.MkdirAll(target, 0o700)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return writeSparse(target, b)
	})
}

func writeSparse(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	const page = 4096
	for offset := 0; offset < len(b); offset += page {
		part := b[offset:min(offset+page, len(b))]
		if bytes.Count(part, []byte{0}) == len(part) {
			continue
		}
		if _, err := f.WriteAt(part, int64(offset)); err != nil {
			return err
		}
	}
	return f.Truncate(int64(len(b)))
}

// fill writes to path until the disk is full.
func fill(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(f, zeros{})
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return err
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}
