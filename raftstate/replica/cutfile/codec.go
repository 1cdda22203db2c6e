package cutfile

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

// Seal returns a copy of value with a checksum, since bbolt has none. The checksum also covers the key.
func Seal(key, value []byte) []byte {
	sealed := make([]byte, 0, len(value)+crc32.Size)
	sealed = append(sealed, value...)
	return binary.BigEndian.AppendUint32(sealed, checksum(key, value))
}

// Unseal returns the value that was given to Seal, as a part of sealed, or ErrDamaged.
func Unseal(key, sealed []byte) ([]byte, error) {
	end := len(sealed) - crc32.Size
	if end < 0 || binary.BigEndian.Uint32(sealed[end:]) != checksum(key, sealed[:end]) {
		return nil, fmt.Errorf("wrong checksum for the key %.40q: %w", key, ErrDamaged)
	}
	return sealed[:end], nil
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendBytes[T string | []byte](b []byte, field T) []byte {
	b = binary.AppendUvarint(b, uint64(len(field)))
	return append(b, field...)
}

// A decoder reads what the functions above append. After an error it returns zeros.
type decoder struct {
	rest      []byte
	isInvalid bool
}

func (d *decoder) require(ok bool) {
	if !ok {
		d.rest = nil
		d.isInvalid = true
	}
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.rest)
	d.require(size > 0)
	if d.isInvalid {
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

func (d *decoder) numberUpTo(limit uint64) uint64 {
	n := d.number()
	d.require(n <= limit)
	return n
}

// bytes returns a part of the input.
func (d *decoder) bytes() []byte {
	size := d.number()
	d.require(size <= uint64(len(d.rest)))
	if d.isInvalid {
		return nil
	}
	field := d.rest[:size]
	d.rest = d.rest[size:]
	return field
}

// finish returns ErrDamaged unless the whole input has been read without an error.
func (d *decoder) finish(what string) error {
	if d.isInvalid || len(d.rest) > 0 {
		return fmt.Errorf("malformed %s: %w", what, ErrDamaged)
	}
	return nil
}
