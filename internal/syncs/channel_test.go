package syncs

import "testing"

func TestSignal(t *testing.T) {
	c := make(chan struct{}, 1)
	for _, calls := range []int{1, 3} {
		for range calls {
			Signal(c)
		}
		if len(c) != 1 {
			t.Fatalf("pending signals after %d calls = %d, want 1", calls, len(c))
		}
		<-c
	}
}
