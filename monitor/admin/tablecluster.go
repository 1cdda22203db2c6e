package admin

// clusterGroup is the title of the metrics that come from a cluster's node list. Every process that
// runs a cluster's balancer reports them, whether it leads or not.
const clusterGroup = "cluster"

var clusterMetrics = []Metric{
	gauge("onelease_cluster_majority", "1 while this balancer reaches a majority of the voters."),
	gauge("onelease_cluster_voters", "Voting balancers."),
	gauge("onelease_cluster_failures_tolerated", "Machines that may still fail before a Destination is lost, ignoring one-at-a-time and data."),
	gauge("onelease_cluster_machine_up", "1 while the leader has contact with any node of the machine.", "machine"),
	gauge("onelease_cluster_node_working", "1 while the node is up, unlocked and healthy.", "machine", "role", "node", "destination"),
	gauge("onelease_cluster_destination_up", "1 while the Destination can serve new visitors.", "destination"),
	gauge("onelease_cluster_destination_expires_timestamp_seconds", "When the Destination becomes unreachable unless a leader signs again.", "destination"),
}
