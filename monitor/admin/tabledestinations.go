package admin

// These metrics are reported for each Destination of a cluster; the first Destination is labelled
// "default". Frontend and balancer metrics without a "destination" label describe only the first
// Destination.

var frontendDestinationMetrics = []Metric{
	gauge("onelease_frontend_destination_ready", "1 while the frontend serves the Destination.", "destination"),
	gauge("onelease_frontend_destination_tunnels", "Inbound tunnels of the Destination.", "destination"),
	gauge("onelease_frontend_destination_backends", "Backends attached for the Destination.", "destination"),
	counter("onelease_frontend_destination_packets_total", "Packets of the Destination: in, out or dropped.", "destination", "kind"),
}

var balancerDestinationMetrics = []Metric{
	gauge("onelease_balancer_destination_keys", "1 while this balancer has the Destination's keys.", "destination"),
	gauge("onelease_balancer_destination_reachable", "1 while the Destination can serve new visitors (leader only).", "destination"),
	gauge("onelease_balancer_destination_problems", "Failed checks of the Destination (leader only).", "destination"),
	gauge("onelease_balancer_destination_backends", "Its backends that serve or stand by (leader only).", "destination"),
	gauge("onelease_balancer_destination_leases", "Leases in its published LeaseSet (leader only).", "destination"),
	gauge("onelease_balancer_destination_expires_timestamp_seconds", "When that LeaseSet expires (leader only).", "destination"),
}
