package userfile

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// TestAccessList checks IsPrivate on files with an ACL. For a service with a User, systemd's
// LoadCredential creates a file that shows mode 0440 but whose ACL admits only that user.
func TestAccessList(t *testing.T) {
	const owner, mask, none = 0x01, 0x10, 0xffffffff
	type entry struct {
		tag, rights uint16
		id          uint32
	}
	uid := uint32(os.Geteuid())
	for name, test := range map[string]struct {
		list []entry
		want bool
	}{
		"this user":    {[]entry{{owner, 4, none}, {aclUser, 4, uid}, {aclGroup, 0, none}, {mask, 4, none}, {aclOther, 0, none}}, true},
		"another user": {[]entry{{owner, 4, none}, {aclUser, 4, uid + 1}, {aclGroup, 0, none}, {mask, 4, none}, {aclOther, 0, none}}, false},
		"owning group": {[]entry{{owner, 4, none}, {aclUser, 4, uid}, {aclGroup, 4, none}, {mask, 4, none}, {aclOther, 0, none}}, false},
		"named group":  {[]entry{{owner, 4, none}, {aclGroup, 0, none}, {aclGroups, 4, 100}, {mask, 4, none}, {aclOther, 0, none}}, false},
	} {
		path := filepath.Join(t.TempDir(), "credential")
		if err := os.WriteFile(path, []byte("s3cret"), 0o600); err != nil {
			t.Fatal(err)
		}
		if HasACL(path) {
			t.Error("HasACL = true for a plain file")
		}
		list := binary.LittleEndian.AppendUint32(nil, aclVersion)
		for _, e := range test.list {
			list = binary.LittleEndian.AppendUint16(list, e.tag)
			list = binary.LittleEndian.AppendUint16(list, e.rights)
			list = binary.LittleEndian.AppendUint32(list, e.id)
		}
		if err := unix.Setxattr(path, aclName, list, 0); errors.Is(err, unix.ENOTSUP) {
			t.Skip("the file system does not support ACLs")
		} else if err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if !HasACL(path) {
			t.Errorf("%s: HasACL = false", name)
		}
		if got := IsPrivate(path, info); got != test.want {
			t.Errorf("%s, mode %v: IsPrivate = %v, want %v", name, info.Mode(), got, test.want)
		}
	}
}
