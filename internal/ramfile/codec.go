package ramfile

import (
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"errors"

	"golang.org/x/crypto/chacha20poly1305"
)

var errDamaged = errors.New("the state in memory is damaged, or has another version's format")

// A record is stored as the length of its ciphertext, a random nonce, and the ciphertext. The format
// and the record's index are authenticated with it.
const (
	lengthSize = 4
	headerSize = lengthSize + chacha20poly1305.NonceSizeX
)

// A codec encrypts the records of one file.
type codec struct {
	name   string // of the file
	format string
	aead   cipher.AEAD
}

func newCodec(key []byte, format string) codec {
	derived := sha512.Sum512(key)
	aead, _ := chacha20poly1305.NewX(derived[:32]) // NewX fails only if the key has the wrong size
	return codec{name: hex.EncodeToString(derived[32:48]), format: format, aead: aead}
}

func (c codec) additionalData(index uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(c.format), index)
}

func (c codec) appendRecord(b []byte, index uint64, record []byte) []byte {
	var nonce [chacha20poly1305.NonceSizeX]byte
	rand.Read(nonce[:])
	b = binary.BigEndian.AppendUint32(b, uint32(len(record)+c.aead.Overhead()))
	b = append(b, nonce[:]...)
	return c.aead.Seal(b, nonce[:], record, c.additionalData(index))
}

// parse returns a file's records. It ignores an incomplete last one, which a crash can leave.
func (c codec) parse(b []byte) (records [][]byte, err error) {
	for len(b) >= headerSize {
		size := binary.BigEndian.Uint32(b)
		nonce := b[lengthSize:headerSize]
		rest := b[headerSize:]
		if uint64(size) > uint64(len(rest)) {
			break
		}
		record, err := c.aead.Open(nil, nonce, rest[:size], c.additionalData(uint64(len(records))))
		if err != nil {
			return nil, errDamaged
		}
		records = append(records, record)
		b = rest[size:]
	}
	if len(records) == 0 {
		return nil, errDamaged
	}
	return records, nil
}
