package conceal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	weakPrefix = "W/"
	// maxCachedTag is the length of the longest tag that is cached, in bytes.
	maxCachedTag = 128
)

// A tagCipher encrypts entity tags, since servers make them of a file's time, and show the same ones to the Internet.
//
// Equal tags stay equal on all machines with the same key, and a weak tag stays weak. The construction is SIV:
// the first 16 bytes of the tag's HMAC-SHA256 authenticate it, and are the IV of AES-CTR. It must not change,
// or downloads would not continue between two releases.
type tagCipher struct {
	secret func() []byte
	// final is nil until secret has had a result. Until then the keys are interim.
	final   atomic.Pointer[tagKeys]
	interim func() *tagKeys
}

type tagKeys struct {
	mac   []byte
	block cipher.Block

	seed           maphash.Seed
	sealed, opened tagCache
}

// A tagCache holds recent results by the hash of their input. It saves most of the time that the filters take.
type tagCache [256]atomic.Pointer[tagPair]

type tagPair struct{ input, output string }

func newTagCipher(secret func() []byte) *tagCipher {
	return &tagCipher{
		secret:  secret,
		interim: sync.OnceValue(func() *tagKeys { return newTagKeys([]byte(rand.Text())) }),
	}
}

func (t *tagCipher) keys() *tagKeys {
	if keys := t.final.Load(); keys != nil {
		return keys
	}

	secret := t.secret()
	if len(secret) == 0 {
		return t.interim()
	}
	keys := newTagKeys(secret)
	t.final.Store(keys)
	return keys
}

func newTagKeys(secret []byte) *tagKeys {
	block, _ := aes.NewCipher(sum(secret, "encryption")) // the length is valid
	return &tagKeys{mac: sum(secret, "authentication"), block: block, seed: maphash.MakeSeed()}
}

// TagKey derives the key for NewSite from another secret of the site, which it does not reveal.
func TagKey(secret []byte) []byte { return sum(secret, "onelease: key of entity tags, version 1") }

func sum(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// seal returns the tag that visitors get.
func (t *tagCipher) seal(tag string) string {
	k := t.keys()
	return k.cached(&k.sealed, tag, (*tagKeys).seal)
}

// open reverses seal. It reports false for any tag that seal has not returned, apart from its weakness.
func (t *tagCipher) open(sealed string) (tag string, ok bool) {
	k := t.keys()
	tag = k.cached(&k.opened, sealed, (*tagKeys).open)
	return tag, tag != ""
}

func (k *tagKeys) cached(cache *tagCache, input string, convert func(*tagKeys, string) string) string {
	slot := &cache[maphash.String(k.seed, input)%uint64(len(cache))]
	if pair := slot.Load(); pair != nil && pair.input == input {
		return pair.output
	}

	output := convert(k, input)
	if len(input) <= maxCachedTag {
		slot.Store(&tagPair{strings.Clone(input), output})
	}
	return output
}

func (k *tagKeys) seal(tag string) string {
	before, plain, after := splitTag(strings.TrimSpace(tag))
	if plain == "" {
		return before + after
	}

	iv := sum(k.mac, plain)[:aes.BlockSize]
	sealed := append(iv, plain...)
	encrypted := sealed[aes.BlockSize:]
	cipher.NewCTR(k.block, iv).XORKeyStream(encrypted, encrypted)
	return before + base64.RawURLEncoding.EncodeToString(sealed) + after
}

// open returns "" unless the tag is authentic.
func (k *tagKeys) open(tag string) string {
	before, text, after := splitTag(tag)
	sealed, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil || len(sealed) <= aes.BlockSize {
		return ""
	}

	iv, plain := sealed[:aes.BlockSize], sealed[aes.BlockSize:]
	cipher.NewCTR(k.block, iv).XORKeyStream(plain, plain)
	if !hmac.Equal(iv, sum(k.mac, string(plain))[:aes.BlockSize]) {
		return ""
	}
	return before + string(plain) + after
}

// splitTag separates a tag's value from its weakness and its quotes, which some applications omit.
func splitTag(tag string) (before, value, after string) {
	value = strings.TrimPrefix(tag, weakPrefix)
	if isQuoted(value) {
		value = value[1 : len(value)-1]
		after = `"`
	}
	return tag[:len(tag)-len(value)-len(after)], value, after
}

func isQuoted(text string) bool {
	return len(text) >= len(`""`) && text[0] == '"' && text[len(text)-1] == '"'
}
