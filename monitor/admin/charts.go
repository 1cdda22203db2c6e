package admin

// A Kind determines how a metric is plotted.
type Kind string

// The kinds of charts.
const (
	// Level plots the average of a gauge.
	Level Kind = "level"
	// Rate plots a counter's increase per second.
	Rate Kind = "rate"
	// Count plots a counter's increase per point.
	Count Kind = "count"
	// Changes plots how often a gauge changed, except from 0.
	Changes Kind = "changes"
)

// A Chart is an entry of Charts. The status page shows a chart if the node's role reports its
// metrics.
type Chart struct {
	// Name identifies the chart, and Title is its heading. Unit names what is counted.
	Name  string `json:"name"`
	Title string `json:"title"`
	Unit  string `json:"unit"`
	Kind  Kind   `json:"kind"`

	curves []curve
}

// A curve is a metric, with the name to show if the chart has several. A metric with labels is
// plotted as one line per label value or, if sum is set, as their sum.
type curve struct {
	metric, name string
	sum          bool
	scale        float64 // converts the metric to the chart's unit, unless it is 0
}

// Charts lists all charts, in the order of the page.
var Charts = []Chart{
	{"ready", "Ready", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_ready"}}},
	{"routers", "Routers up", "routers", Level, []curve{
		{metric: "onelease_frontend_router_up", name: "with a session", sum: true}, {metric: "onelease_balancer_frontend_router_up", name: "reported by frontends", sum: true},
		{metric: "onelease_backend_frontend_up", name: "connected frontends", sum: true}, {metric: "onelease_sam_router_up", name: "of the bridge", sum: true},
	}},
	{"reachable", "Site reachable", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_balancer_reachable"}}},
	{"served", "Destinations up", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_cluster_destination_up"}}},
	{"machines", "Machines up", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_cluster_machine_up"}}},
	{"backends", "Backends up", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_balancer_backend_up"}}},
	{"owner", "Owner", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_balancer_backend_owner"}}},
	{"usable", "Routers usable", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_balancer_frontend_usable"}}},
	{"leases", "Leases per router", "leases", Level, []curve{{metric: "onelease_balancer_frontend_leases"}}},
	{"tunnels", "Inbound tunnels", "tunnels", Level, []curve{{metric: "onelease_frontend_tunnels"}}},
	{"leaseset", "Published LeaseSet", "leases, routers", Level, []curve{
		{metric: "onelease_balancer_leaseset_leases", name: "leases"}, {metric: "onelease_balancer_leaseset_routers", name: "routers"},
	}},
	{"publishes", "Publishes", "LeaseSets", Count, []curve{{metric: "onelease_balancer_publishes_total"}}},
	{"netdb", "Found in the netDB", "1 is yes, 0 is no", Level, []curve{{metric: "onelease_balancer_netdb_found"}}},
	{"failovers", "Failovers", "leader changes", Changes, []curve{
		{metric: "onelease_balancer_issued_term", name: "issued"}, {metric: "onelease_frontend_leaseset_term", name: "installed"},
	}},
	{"releases", "Plugin releases", "releases", Count, []curve{{metric: "onelease_service_reloads_total"}}},
	{"requests", "HTTP requests", "responses", Count, []curve{{metric: "onelease_http_requests_total"}}},
	{"latency", "Time to respond", "milliseconds", Level, []curve{
		{metric: "onelease_http_latency_median_seconds", name: "median", scale: 1000}, {metric: "onelease_http_latency_p95_seconds", name: "95th percentile", scale: 1000},
	}},
	{"throughput", "Stream throughput", "bytes per second", Rate, []curve{
		{metric: "onelease_streams_bytes_in_total", name: "in"}, {metric: "onelease_streams_bytes_out_total", name: "out"},
	}},
	{"packets", "Packets", "packets per second", Rate, []curve{
		{metric: "onelease_frontend_packets_in_total", name: "in"}, {metric: "onelease_frontend_packets_out_total", name: "out"}, {metric: "onelease_frontend_dropped_total", name: "dropped"},
	}},
	{"frontend-packets", "Packets per frontend", "packets per second", Rate, []curve{
		{metric: "onelease_backend_frontend_packets_in_total", name: "in"}, {metric: "onelease_backend_frontend_packets_out_total", name: "out"},
	}},
	{"datagrams", "Client datagrams", "datagrams per second", Rate, []curve{
		{metric: "onelease_sam_datagrams_sent_total", name: "sent"}, {metric: "onelease_sam_datagrams_delivered_total", name: "delivered"},
	}},
	{"streams", "Open streams", "streams", Level, []curve{{metric: "onelease_streams_open"}, {metric: "onelease_sam_streams", name: "of clients"}}},
	{"new-streams", "New streams", "streams", Count, []curve{
		{metric: "onelease_streams_accepted_total", name: "by visitors"}, {metric: "onelease_streams_dialled_total", name: "by services"},
		{metric: "onelease_sam_streams_accepted_total", name: "by visitors, to clients"}, {metric: "onelease_sam_streams_connected_total", name: "by clients"},
	}},
	{"remotes", "Visitors per frontend", "visitors", Level, []curve{{metric: "onelease_backend_frontend_remotes"}}},
	{"destinations", "Destinations per router", "Destinations", Level, []curve{{metric: "onelease_sam_router_destinations"}}},
	{"moves", "Visitors that lost or changed their frontend", "visitors", Count, []curve{
		{metric: "onelease_backend_remotes_lost_total", name: "lost"}, {metric: "onelease_backend_remotes_moved_total", name: "moved"},
	}},
	{"stalls", "Stalls", "visitors", Count, []curve{
		{metric: "onelease_backend_remotes_stalled_total", name: "late"}, {metric: "onelease_backend_stalls_resumed_total", name: "resumed"},
		{metric: "onelease_backend_stalls_broken_total", name: "broken"}, {metric: "onelease_backend_stalls_unreachable_total", name: "unreachable"},
	}},
	{"router-traffic", "Router traffic", "bytes per second", Rate, []curve{
		{metric: "onelease_router_received_bytes_total", name: "in"}, {metric: "onelease_router_sent_bytes_total", name: "out"},
	}},
	{"router-peers", "Router peers", "routers", Level, []curve{{metric: "onelease_router_connected"}}},
	{"router-carried", "Transit tunnels", "tunnels", Level, []curve{{metric: "onelease_router_carried_tunnels"}}},
}

// A position locates a metric in Charts.
type position struct{ chart, curve int }

// plotted maps each metric to its positions.
var plotted = positionsOf(Charts)

func positionsOf(charts []Chart) map[string][]position {
	positions := map[string][]position{}
	for i, chart := range charts {
		for j, c := range chart.curves {
			positions[c.metric] = append(positions[c.metric], position{i, j})
		}
	}
	return positions
}
