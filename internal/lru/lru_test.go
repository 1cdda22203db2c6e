package lru

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestCacheKeepsWhatIsUsed(t *testing.T) {
	var c Cache[string, int]
	c.Put("used", -1)
	for i := range 10 * DefaultSize {
		c.Put(strconv.Itoa(i), i)
		if v, ok := GetBytes(&c, []byte("used")); !ok || v != -1 {
			t.Fatalf("an entry in use was evicted after %d other entries", i)
		}
		if v, ok := c.Get(strconv.Itoa(i)); !ok || v != i {
			t.Fatalf("Get(%d) = %d, %v; want %d, true", i, v, ok, i)
		}
	}
	if c.Len() > 2*DefaultSize {
		t.Errorf("Len = %d, want at most %d", c.Len(), 2*DefaultSize)
	}
	if _, ok := c.Get("0"); ok {
		t.Error("an unused entry is still cached, want it evicted")
	}
}

func TestCacheDropsOldEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Cache[int, bool]{MaxAge: time.Minute}
		c.Put(1, true)
		time.Sleep(61 * time.Second)
		c.Put(2, true)
		if !c.old[1] {
			t.Error("an entry was evicted after one minute, want it kept")
		}
		time.Sleep(3 * time.Minute)
		c.Put(3, true)
		if _, ok := c.Get(2); ok {
			t.Error("a three-minute-old entry is still cached, want it evicted")
		}
	})
}

func TestHitAllocatesNothing(t *testing.T) {
	c := Cache[string, int]{}
	c.Put("a name that is too long for the stack of its caller, as base64 is", 1)
	name := []byte("a name that is too long for the stack of its caller, as base64 is")
	if n := testing.AllocsPerRun(100, func() { GetBytes(&c, name) }); n > 0 {
		t.Errorf("%v allocations per hit, want 0", n)
	}
}
