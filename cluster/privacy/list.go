package privacy

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"strings"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/raftstate/ledger"
)

// FormatClients returns a list as text: a line for each client, with its name and its key.
func FormatClients(clients []Client) string {
	var text strings.Builder
	for _, c := range clients {
		fmt.Fprintln(&text, c.Name, c.Key.Base64())
	}
	return text.String()
}

// ParseClients reads the result of FormatClients, and ignores empty lines and comments. The list is not
// nil. The error quotes nothing, since keys may be secret.
func ParseClients(text string) ([]Client, error) {
	clients := []Client{}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 2 {
			return nil, fmt.Errorf("line %d: want a name and a key", i+1)
		}
		key, err := blind.ParseKey(fields[1])
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		clients = append(clients, Client{fields[0], key})
	}
	return clients, nil
}

// sealClients returns ledger.Privacy.Clients: a nonce, and the encrypted text of the list.
func sealClients(keys *i2p.Keys, clients []Client) string {
	if clients == nil {
		return ""
	}
	nonce := make([]byte, chacha20poly1305.NonceSizeX)
	rand.Read(nonce)
	return string(listCipher(keys).Seal(nonce, nonce, []byte(FormatClients(clients)), nil))
}

func openClients(keys *i2p.Keys, sealed string) ([]Client, error) {
	const nonceSize = chacha20poly1305.NonceSizeX
	if sealed == "" {
		return nil, nil
	}
	if len(sealed) >= nonceSize {
		if text, err := listCipher(keys).Open(nil, []byte(sealed[:nonceSize]), []byte(sealed[nonceSize:]), nil); err == nil {
			return ParseClients(string(text))
		}
	}
	return nil, fmt.Errorf("cannot decrypt the list of clients: %w", ledger.ErrCorrupt)
}

func listCipher(keys *i2p.Keys) cipher.AEAD {
	hash := keys.Destination.Hash()
	key, err := hkdf.Key(sha256.New, keys.Signing, hash[:], "onelease: clients of a private site, version 1", chacha20poly1305.KeySize)
	if err != nil {
		panic(err) // the length is constant
	}
	aead, err := chacha20poly1305.NewX(key)
	if err != nil {
		panic(err) // likewise
	}
	return aead
}
