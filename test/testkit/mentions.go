package testkit

import "strings"

// maxShortWord is the length up to which an address, a key or a port can contain a word by chance.
const maxShortWord = 6

// base64Alphabet is I2P's. It includes the characters of base32 and of numbers.
const base64Alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-~"

// Mentions is like [strings.Contains] for text that has random parts, such as addresses. A word of
// up to six characters counts only where it stands alone.
func Mentions(text, word string) bool {
	if len(word) > maxShortWord {
		return strings.Contains(text, word)
	}
	for at := range len(text) {
		if strings.HasPrefix(text[at:], word) && !isBase64(text, at-1) && !isBase64(text, at+len(word)) {
			return true
		}
	}
	return false
}

// isBase64 reports whether text has a base64 character at index i.
func isBase64(text string, i int) bool {
	return i >= 0 && i < len(text) && strings.IndexByte(base64Alphabet, text[i]) >= 0
}
