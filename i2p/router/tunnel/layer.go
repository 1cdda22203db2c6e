package tunnel

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
)

// A tunnel message ("Tunnel Message Specification"), in bytes: the tunnel's number
// at the receiver, an IV, and data that each hop encrypts once more. The data is a
// checksum, padding without zeros, a zero, and the payload.
const (
	messageSize  = 1028
	ivOffset     = 4
	dataOffset   = ivOffset + aes.BlockSize
	checksumSize = 4
	payloadMax   = messageSize - dataOffset - checksumSize - 1
)

// A layer is the encryption of one hop. It is not safe for concurrent use.
type layer struct {
	iv   cipher.Block
	data blockMode
}

// blockMode is the CBC mode of crypto/aes, which accepts a new IV without a new key schedule.
type blockMode interface {
	cipher.BlockMode
	SetIV([]byte)
}

func newBlock(key *[32]byte) cipher.Block {
	b, _ := aes.NewCipher(key[:]) // NewCipher fails only if the key has the wrong size
	return b
}

// newLayer returns the transformation that the hop applies to a message.
func newLayer(k *hopKeys) layer {
	return layer{newBlock(&k.iv), cipher.NewCBCEncrypter(newBlock(&k.layer), make([]byte, aes.BlockSize)).(blockMode)}
}

// An inverseLayer undoes a layer, for the tunnel's creator.
type inverseLayer struct {
	iv   cipher.Block
	data blockMode
}

func undoLayer(k *hopKeys) inverseLayer {
	return inverseLayer{newBlock(&k.iv), cipher.NewCBCDecrypter(newBlock(&k.layer), make([]byte, aes.BlockSize)).(blockMode)}
}

// encrypt adds the hop's layer to message b.
func (l *layer) encrypt(b []byte) {
	iv, data := b[ivOffset:dataOffset], b[dataOffset:messageSize]
	l.iv.Encrypt(iv, iv)
	l.data.SetIV(iv)
	l.data.CryptBlocks(data, data)
	l.iv.Encrypt(iv, iv)
}

// decrypt removes the hop's layer from message b.
func (l *inverseLayer) decrypt(b []byte) {
	iv, data := b[ivOffset:dataOffset], b[dataOffset:messageSize]
	l.iv.Decrypt(iv, iv)
	l.data.SetIV(iv)
	l.data.CryptBlocks(data, data)
	l.iv.Decrypt(iv, iv)
}

// layers holds the layers of all hops of one of our tunnels.
type layers []inverseLayer

func undoLayers(keys []hopKeys) layers {
	ls := make(layers, len(keys))
	for i := range keys {
		ls[i] = undoLayer(&keys[i])
	}
	return ls
}

// undo removes the hops' layers, starting with the last hop's.
func (ls layers) undo(b []byte) {
	for i := len(ls) - 1; i >= 0; i-- {
		ls[i].decrypt(b)
	}
}

func tunnelNumber(b []byte) uint32 { return binary.BigEndian.Uint32(b) }
