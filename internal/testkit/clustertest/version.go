package clustertest

// LimitVersion restarts a balancer as a program that reads state versions up to version, or all if
// that is 0. It does nothing if the balancer is not running.
func (c *Cluster) LimitVersion(version uint32, balancer string) {
	if !c.Runs(balancer) {
		return
	}
	c.maxVersions.Store(balancer, version)
	c.Kill(balancer)
	c.Revive(balancer)
	Await(c.t, "the restarted balancer to follow a leader", func() bool { return c.Leader() != nil && c.Node(balancer).Status().Leader != "" })
}
