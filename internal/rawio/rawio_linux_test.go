//go:build !race

package rawio

import "testing"

// TestSocketsAreWrapped checks that TCP connections are really wrapped. The other tests would also
// pass with plain connections.
func TestSocketsAreWrapped(t *testing.T) {
	plain, accepted := pair(t)
	for _, conn := range []any{Conn(plain), accepted} {
		if _, ok := conn.(*socket); !ok {
			t.Errorf("wrapped TCP connection has type %T, want *socket", conn)
		}
	}
}
