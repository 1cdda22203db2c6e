package routers

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestPasswordFile checks that a password file that others can read is refused with an error that
// names the file.
func TestPasswordFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(path, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := Router{Name: "a", Address: "127.0.0.1:7654", Roles: []string{Member, Publisher}, User: "u", PasswordFile: path}
	if got, err := r.Open(); err != nil || got.Password != "secret" {
		t.Errorf("Open = %+v, %v; want the password from the file", got, err)
	}
	if err := os.Chmod(r.PasswordFile, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Open(); err == nil || !strings.Contains(err.Error(), r.PasswordFile) || strings.Contains(err.Error(), "secret") {
		t.Errorf("Open error = %v, want one that names the file but not the password", err)
	}
}

func TestParse(t *testing.T) {
	got, err := Parse("a=127.0.0.1:7654,member,publisher,inverted")
	want := Router{Name: "a", Address: "127.0.0.1:7654", Roles: []string{Member, Publisher}, DontPublish: "inverted"}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("Parse = %+v, %v; want %+v", got, err, want)
	}
}

// TestComplete checks the default roles: a router is a member, and also a publisher if it is the
// only router.
func TestComplete(t *testing.T) {
	for _, c := range []struct {
		all    []Router
		others bool
		want   []string // expected roles of the first router
	}{
		{[]Router{{Name: "a", Address: "127.0.0.1:1"}}, false, []string{Member, Publisher}},
		{[]Router{{Name: "a", Address: "127.0.0.1:1"}}, true, []string{Member}},
		{[]Router{{Name: "a", Address: "127.0.0.1:1"}, {Name: "b", Address: "127.0.0.1:2"}}, false, []string{Member}},
		{[]Router{{Name: "a", Address: "127.0.0.1:1", Roles: []string{Refuge}}}, false, []string{Refuge}},
	} {
		if err := Complete(c.all, c.others); err != nil || !reflect.DeepEqual(c.all[0].Roles, c.want) {
			t.Errorf("Complete = %+v, %v; want roles %v", c.all, err, c.want)
		}
	}
	for _, name := range []string{"", "Router-A", "a b", "ä"} {
		if err := Complete([]Router{{Name: name, Address: "127.0.0.1:1"}}, false); err == nil || !strings.Contains(err.Error(), "name") {
			t.Errorf("Complete with name %q: error = %v, want an invalid name", name, err)
		}
	}
	if err := CheckNear([]Router{{Name: "a", Address: "192.0.2.1:7654"}}); err == nil || !strings.Contains(err.Error(), "192.0.2.1:7654 is not on this machine") {
		t.Errorf("CheckNear error = %v, want the remote address rejected", err)
	}
}
