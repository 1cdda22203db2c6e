package stock

import (
	"sync"
	"time"
)

// killLeader kills the leading balancer, and restarts it once another one has signed a LeaseSet.
func (j *siteFixture) killLeader() {
	j.t.Helper()
	leader := j.balancers.Leader()
	if leader == nil {
		j.t.Error("the cluster has no leader")
		return
	}
	term, _ := j.balancers.Issued()
	began, name := time.Now(), leader.Name()
	leader.Kill()
	go func() {
		for next := term; next == term; next, _ = j.balancers.Issued() {
			if time.Since(began) > 20*time.Second {
				j.t.Error("no other balancer has signed a LeaseSet within 20 s")
				return
			}
			j.pause(time.Millisecond)
		}
		j.t.Logf("balancer %s was killed, the next leader signed its first LeaseSet after %v", name, time.Since(began))
		if err := j.balancers.Restart(name); err != nil {
			j.t.Error(err)
		}
	}()
}

// watchNetDB checks every 5 s that at least one floodfill has the LeaseSet, and that every copy is
// valid and has an unexpired lease. It runs until stop is called.
func (j *siteFixture) watchNetDB() (stop func()) {
	done := make(chan struct{})
	var watching sync.WaitGroup
	lookups := 0
	watching.Go(func() {
		ticker := time.NewTicker(5 * time.Second)
		defer ticker.Stop()
		for {
			select {
			case <-done:
				return
			case <-ticker.C:
			}
			lookups++
			j.lookUp()
		}
	})
	return func() {
		close(done)
		watching.Wait()
		j.t.Logf("looked up the Destination %d times", lookups)
	}
}

func (j *siteFixture) lookUp() {
	j.t.Helper()
	found := j.net.LookupLeaseSet(j.ctx, j.keys.Destination.Hash())
	if len(found) == 0 {
		j.t.Error("no floodfill has the LeaseSet")
	}
	for i, ls := range found {
		alive := false
		for _, l := range ls.Leases {
			alive = alive || l.End.After(time.Now())
		}
		if !ls.Valid || !alive {
			j.t.Errorf("floodfill %d has a LeaseSet without a live lease: %+v", i, ls)
		}
	}
}
