package tunnelconf

import (
	"strings"
	"testing"
)

func TestOtherKindOfFile(t *testing.T) {
	if _, err := parse("router.config", []byte("i2np.udp.port=1234\n")); err == nil || !strings.Contains(err.Error(), "router.config:1: an option outside any tunnel") {
		t.Errorf("parse error = %v, want an option outside any tunnel", err)
	}
}
