package capacity

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDivider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Divider[int]
		for _, c := range []struct {
			demands []int
			want    int
		}{{[]int{5000}, 1000}, {[]int{5000, 5000, 100}, 450}, {[]int{5000, 200, 100}, 700}, {nil, 1000}} {
			for range 5 {
				for user, demand := range c.demands {
					d.Add(user, min(demand, d.Share(1000)))
				}
				time.Sleep(divideInterval)
			}
			if got := d.Share(1000); got != c.want {
				t.Errorf("Share with demands %v = %d, want %d", c.demands, got, c.want)
			}
		}
	})
}
