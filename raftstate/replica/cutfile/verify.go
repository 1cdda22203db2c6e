package cutfile

import (
	"bytes"
	"encoding/binary"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

// Verify reads the whole file, and returns ErrDamaged if a record is wrong or missing.
func (f *File) Verify() error {
	if err := f.View((*Reader).verify); err != nil {
		return fmt.Errorf("verify %s: %w", f.path, err)
	}
	return nil
}

func (r *Reader) verify() error {
	for _, name := range buckets {
		if err := verifyBucket(r.tx.Bucket(name)); err != nil {
			return err
		}
	}
	if err := r.verifyNames(); err != nil {
		return err
	}
	return r.files.ForEach(func(key, _ []byte) error { return r.verifyFile(binary.BigEndian.Uint64(key)) })
}

func verifyBucket(b *bolt.Bucket) error {
	var previous []byte
	return b.ForEach(func(key, sealed []byte) error {
		if _, err := Unseal(key, sealed); err != nil {
			return err
		}
		if bytes.Compare(previous, key) >= 0 {
			return fmt.Errorf("the key %.40q is out of order: %w", key, ErrDamaged)
		}
		previous = key

		if b.Get(key) == nil { // a search also reads the keys of the inner pages
			return fmt.Errorf("the key %.40q cannot be found: %w", key, ErrDamaged)
		}
		return nil
	})
}

func (r *Reader) verifyNames() error {
	var count uint64
	err := r.Walk(Top, func(_ string, n Node) error {
		count++
		if n.File == 0 {
			return nil
		}
		_, err := r.Inode(n.File)
		return err
	})
	if err == nil && count != r.head.Names {
		return fmt.Errorf("the tree has %d names, want %d: %w", count, r.head.Names, ErrDamaged)
	}
	return err
}

func (r *Reader) verifyFile(file uint64) error {
	var count uint64
	prefix := numberKey(file)
	c := r.blocks.Cursor()
	for key, _ := c.Seek(prefix); bytes.HasPrefix(key, prefix); key, _ = c.Next() {
		count++
	}
	return r.checkBlockCount(file, count)
}
