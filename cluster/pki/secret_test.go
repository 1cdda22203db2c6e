package pki

import (
	"bytes"
	"crypto/ecdsa"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/big"
	"strings"
	"testing"
)

// encodings returns the forms in which b might be printed.
func encodings(b []byte) []string {
	list := fmt.Sprintf("%v", b)
	source := fmt.Sprintf("%#v", b)
	return []string{
		hex.EncodeToString(b), strings.ToUpper(hex.EncodeToString(b)), string(b),
		base64.RawStdEncoding.EncodeToString(b), base64.RawURLEncoding.EncodeToString(b),
		strings.Trim(list, "[]"), source[strings.IndexByte(source, '{')+1 : len(source)-1],
		strings.ReplaceAll(strings.Trim(list, "[]"), " ", ","),
	}
}

// checkNoKeys fails the test if text contains one of the private keys.
func checkNoKeys(t *testing.T, what, text string, keys ...*ecdsa.PrivateKey) {
	t.Helper()
	for _, key := range keys {
		scalar, err := key.Bytes()
		if err != nil {
			t.Fatal(err)
		}
		pemText, _ := encodeKey(key)
		checkNoSecrets(t, what, text, append(encodings(scalar), new(big.Int).SetBytes(scalar).String(), string(bytes.Split(pemText, []byte("\n"))[1]))...)
	}
}

func checkNoSecrets(t *testing.T, what, text string, secrets ...string) {
	t.Helper()
	for _, s := range secrets {
		if strings.Contains(text, s) {
			t.Errorf("%s reveals a secret: %s", what, text)
		}
	}
}

// withoutTime omits the timestamp from log lines, since its digits could match a secret by
// accident.
var withoutTime = &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}}

// printed returns v formatted in every way that a program might print it, keyed by format.
func printed(t *testing.T, v any) map[string]string {
	t.Helper()
	out := map[string]string{"Sprint": fmt.Sprint(v)}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d"} {
		out[verb] = fmt.Sprintf(verb, v)
	}
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	out["JSON"] = string(text)
	var b bytes.Buffer
	slog.New(slog.NewTextHandler(&b, withoutTime)).Info("x", "v", v)
	slog.New(slog.NewJSONHandler(&b, withoutTime)).Info("x", "v", v)
	out["slog"] = b.String()
	return out
}

func TestNothingPrintsASecret(t *testing.T) {
	ca := newTestCA(t)
	c := node(t, ca, Balancer, "b1")
	files, token := Static(c), newTestToken(t, ca)
	secrets := append(encodings(token.Secret()), token.Text(), strings.TrimPrefix(token.Text(), tokenPrefix))
	type container struct {
		Exported any
		hidden   any
		token    Token
		ca       CA
		own      Credentials
	}
	for name, v := range map[string]any{
		"Token": *token, "*Token": token, "CA": *ca, "*CA": ca, "Credentials": *c, "*Credentials": c, "Reloader": files,
		"struct": container{token, token, *token, *ca, *c}, "slice": []any{token, *token, ca, c},
	} {
		for format, text := range printed(t, v) {
			checkNoSecrets(t, name+" formatted with "+format, text, secrets...)
			checkNoKeys(t, name+" formatted with "+format, text, ca.key(), c.key())
		}
	}
}

// TestPrintedNames checks that values whose secrets are redacted can still be identified when
// printed.
func TestPrintedNames(t *testing.T) {
	ca := newTestCA(t)
	token := newTestToken(t, ca)
	for v, want := range map[any]string{ca: ca.Cluster(), node(t, ca, Operator, "ann"): "operator/ann", token: token.Invite} {
		for format, text := range printed(t, v) {
			if !strings.Contains(text, want) && format != "%x" && format != "%X" && format != "%d" {
				t.Errorf("%T formatted with %s = %s, want it to contain %s", v, format, text, want)
			}
		}
	}
}
