# Alert rules for Prometheus, to begin with. docs/metrics.md says what the metrics mean;
# the job is called onelease there.
groups:
  - name: onelease
    rules:
      - alert: OneleaseNodeDown
        expr: up{job="onelease"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: The process, its machine or the network is down.

      - alert: OneleaseNotReady
        expr: onelease_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "onelease status --admin ADDR says why."

      - alert: OneleaseCheckFails
        expr: onelease_check_ok == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: check {{ $labels.check }} fails"
          description: "onelease status --admin ADDR has the details."

      - alert: OneleaseServiceFails
        expr: onelease_service_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: service {{ $labels.service }} fails: {{ $labels.reason }}"
          description: Its visitors go to other machines, if there are healthy ones. onelease status has the details.

      - alert: OneleaseDataUnprotected
        expr: onelease_data_survives_holder == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a site with replicate-data would not survive the loss of its machine"
          description: The check replicas of onelease status says why.

      - alert: OneleaseBackupOverdue
        expr: time() - onelease_data_last_backup_timestamp_seconds > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the data of site {{ or $labels.site \"main\" }} has had no backup for two days, or none at all"
          description: Run onelease backup on any machine, and look at your nightly job. A backup with a gap does not count.

      - alert: OneleaseDataTooLarge
        expr: onelease_data_too_large == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: replicated data has outgrown the tested limits"
          description: The site keeps working, but takeovers and new copies take longer. See docs/replication.md.

      - alert: OneleaseOverloaded
        expr: avg_over_time(onelease_streams_overloaded[5m]) > 0.5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: visitors want more than the site can send"
          description: Pages wait, and new visitors are refused. See "Sizing" in docs/performance.md.

      - alert: OneleaseServerErrors
        expr: >-
          sum without (class) (increase(onelease_http_requests_total{class="5xx"}[5m])) > 5
          and sum without (class) (rate(onelease_http_requests_total{class="5xx"}[5m]))
          > 0.2 * sum without (class) (rate(onelease_http_requests_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than a fifth of the HTTP responses are server errors"
          description: Read the application's log. After a plugin's release, onelease plugin rollback returns to the version before.

      - alert: OneleaseUnreachable
        expr: onelease_balancer_reachable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: New visitors cannot be served
          description: "The reachable check in onelease status has the reason."

      - alert: OneleaseBackendDown
        expr: onelease_balancer_backend_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "backend {{ $labels.backend }} is down or unhealthy"
          description: Start it, or remove it with onelease cluster remove --role backend.

      - alert: OneleaseNoLeader
        expr: max(onelease_cluster_majority) == 0 or sum(onelease_balancer_leads) == 0 unless max(onelease_cluster_majority) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: There is no leader
          description: Without serve-without-majority, the site expires within ten minutes, and may do so immediately. onelease status gives the time, or says which machine serves alone. Do not restart that one.

      - alert: OneleaseSiteExpires
        expr: max by (destination) (onelease_cluster_destination_expires_timestamp_seconds) - time() < 120 and on () max(onelease_cluster_majority) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Destination {{ $labels.destination }} expires within two minutes, and there is no leader"
          description: Start a majority of the voters.

      - alert: OneleaseDestinationDown
        expr: min by (destination) (onelease_cluster_destination_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Destination {{ $labels.destination }} cannot serve new visitors"
          description: "onelease status has the reason."

      - alert: OneleaseMachineDown
        expr: max by (machine) (onelease_cluster_machine_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "machine {{ $labels.machine }} is down"
          description: Start it, or remove it with onelease cluster remove.

      - alert: OneleaseNodeNotWorking
        expr: >-
          max by (machine, role, node, destination) (onelease_cluster_node_working) == 0
          and on (machine) max by (machine) (onelease_cluster_machine_up) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.role }} {{ $labels.node }} is down, locked or unhealthy"
          description: "The machines check in onelease status has the reason."

      - alert: OneleaseNoRedundancy
        # A cluster of one or two machines has one voter, and never tolerates its loss.
        expr: max(onelease_cluster_failures_tolerated) == 0 and max(onelease_cluster_voters) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster tolerates no further failure
          description: The tolerance check names what is scarce.

      - alert: OneleaseBalancerLocked
        # A witness passes this check.
        expr: onelease_check_ok{check="keys"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no keys and cannot lead"
          description: "onelease status says why. A witness must stay locked: it needs two machines that have the keys."

      - alert: OneleaseLeaseSetExpires
        # Onelease routers replace tunnels as late as i2pd does, so their limit is 15 s.
        expr: onelease_balancer_leaseset_expires_timestamp_seconds - time() < 60 - 45 * onelease_balancer_own_routers
        labels: {severity: critical}
        annotations:
          summary: The published LeaseSet expires within a minute
          description: Its renewal is overdue. No router reports tunnels, or the leader cannot sign.

      - alert: OneleaseNotInNetDB
        expr: onelease_balancer_netdb_misses >= 3
        labels: {severity: critical}
        annotations:
          summary: The netDB does not have the Destination
          description: "Three lookups in a row failed, so new visitors cannot connect. Check the publishers, and run onelease doctor --running."

      - alert: OneleaseFewRouters
        # The number can drop for a moment in a healthy cluster.
        expr: >-
          max_over_time(onelease_balancer_leaseset_routers[3m]) < 2
          and count without (frontend) (onelease_balancer_frontend_usable) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The Destination depends on one router
          description: It has several routers, but the published LeaseSet lists fewer than two.

      - alert: OneleaseRouterDown
        expr: onelease_balancer_frontend_usable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "frontend {{ $labels.frontend }} or its router is down"
          description: The other routers serve its visitors.

      - alert: OneleaseOnReserve
        expr: onelease_frontend_on_reserve == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is using its fallback LeaseSet"
          description: No balancer has sent a LeaseSet recently. The router stops serving when the fallback expires.

      - alert: OneleaseSigningEnds
        expr: onelease_backend_signs_until_timestamp_seconds - time() < 600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can sign for only ten more minutes"
          description: It cannot reach the leader to renew its delegation.

      - alert: OneleasePluginRestarts
        expr: increase(onelease_service_restarts_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "plugin {{ $labels.service }} keeps restarting"
          description: "onelease status shows why it exited."

      - alert: OneleaseStreamsLost
        expr: increase(onelease_backend_stalls_unreachable_total[15m]) + increase(onelease_backend_stalls_broken_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lost streams with a router"
          description: Their visitors did not respond after the failover. See docs/other-modes/i2cp.md#failover.

      - alert: OneleaseSAMPasswords
        expr: increase(onelease_sam_wrong_passwords_total[5m]) > 20
        labels: {severity: warning}
        annotations:
          summary: Many failed logins on the SAM bridge
          description: Somebody is guessing passwords, or a client keeps retrying an old one.

      - alert: OneleaseBuildsFail
        expr: >-
          sum without (result) (rate(onelease_router_builds_total{result="succeeded"}[30m]))
          < 0.05 * sum without (result) (rate(onelease_router_builds_total[30m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "under 5 % of the tunnel builds of {{ $labels.instance }} succeed"
          description: Check the router's status for clock and address problems. Otherwise the I2P network is congested.

      - alert: OneleaseRouterFlaps
        expr: increase(onelease_backend_router_losses_total[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "the connection to router {{ $labels.router }} keeps failing"
          description: Check the network between the site and that router.
