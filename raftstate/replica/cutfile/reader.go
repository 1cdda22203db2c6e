package cutfile

import (
	"bytes"
	"fmt"
	"path"

	bolt "go.etcd.io/bbolt"
)

// A Reader shows one whole cut, during File.View. Its methods return ErrDamaged for a wrong checksum.
type Reader struct {
	tx                   *bolt.Tx
	head                 Head
	names, files, blocks *bolt.Bucket
	buffer               []byte // for Compare; nil until it is needed
}

func newReader(tx *bolt.Tx) (*Reader, error) {
	if tx.Bucket(headBucket) == nil {
		return nil, fmt.Errorf("no head: %w", ErrDamaged)
	}
	value, _, err := get(tx.Bucket(headBucket), headKey)
	if err != nil {
		return nil, err
	}
	head, err := decodeHead(value)
	if err != nil {
		return nil, err
	}

	for _, name := range buckets {
		if tx.Bucket(name) == nil {
			return nil, fmt.Errorf("no bucket %s: %w", name, ErrDamaged)
		}
	}
	return &Reader{tx: tx, head: head, names: tx.Bucket(namesBucket), files: tx.Bucket(filesBucket), blocks: tx.Bucket(blocksBucket)}, nil
}

// Head returns the state that belongs to the cut.
func (r *Reader) Head() Head { return r.head }

// Node returns what a name stands for, and whether it exists.
func (r *Reader) Node(name string) (n Node, exists bool, err error) {
	value, exists, err := get(r.names, nameKey(name))
	if err != nil || !exists {
		return Node{}, false, err
	}

	d := decoder{rest: value}
	n = d.node()
	return n, true, d.finish("name")
}

// Children calls visit for each name directly in a directory, in order.
func (r *Reader) Children(dir string, visit func(name string, n Node) error) error {
	prefix := []byte(dir + "\x00")
	c := r.names.Cursor()
	for key, sealed := c.Seek(prefix); bytes.HasPrefix(key, prefix); key, sealed = c.Next() {
		value, err := Unseal(key, sealed)
		if err != nil {
			return err
		}

		d := decoder{rest: value}
		n := d.node()
		if err := d.finish("name"); err != nil {
			return err
		}
		if err := visit(path.Join(dir, string(key[len(prefix):])), n); err != nil {
			return err
		}
	}
	return nil
}

// Walk calls visit for each name below a directory, parents first.
func (r *Reader) Walk(dir string, visit func(name string, n Node) error) error {
	return r.Children(dir, func(name string, n Node) error {
		if err := visit(name, n); err != nil || !n.Mode.IsDir() {
			return err
		}
		return r.Walk(name, visit)
	})
}

// Inode returns the description of a file that a Node refers to.
func (r *Reader) Inode(file uint64) (Inode, error) {
	value, _, err := get(r.files, numberKey(file))
	if err != nil {
		return Inode{}, err
	}

	d := decoder{rest: value}
	inode := d.inode()
	return inode, d.finish("or missing file")
}

func (r *Reader) checkBlockCount(file, count uint64) error {
	inode, err := r.Inode(file)
	if err != nil {
		return err
	}
	if count != inode.Blocks {
		return fmt.Errorf("file %d has %d blocks, want %d: %w", file, count, inode.Blocks, ErrDamaged)
	}
	return nil
}
