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
          summary: "{{ $labels.instance }} cannot be asked"
          description: Its process, its machine or the way there is gone.

      - alert: OneleaseNotReady
        expr: onelease_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not do its work"
          description: "onelease status --admin ADDR says why."

      - alert: OneleaseCheckFails
        expr: onelease_check_ok == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: check {{ $labels.check }} fails"
          description: "onelease status --admin ADDR says what it is."

      - alert: OneleaseUnreachable
        expr: onelease_balancer_reachable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: New visitors cannot be served
          description: "The check reachable of onelease status has the reason."

      - alert: OneleaseBackendDown
        expr: onelease_balancer_backend_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "backend {{ $labels.backend }} is down or unhealthy"
          description: Start it, or remove it with onelease cluster remove.

      - alert: OneleaseNoLeader
        expr: sum(onelease_balancer_leads) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No balancer leads
          description: Traffic goes on for about five minutes and ends after ten, since new tunnels cannot be listed.

      - alert: OneleaseBalancerLocked
        expr: onelease_balancer_able == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no keys and cannot lead"
          description: "Unlock it with onelease cluster unlock."

      - alert: OneleaseLeaseSetExpires
        # Onelease routers replace tunnels as late as i2pd does, so their limit is 15 s.
        expr: onelease_balancer_leaseset_expires_timestamp_seconds - time() < 60 - 45 * onelease_balancer_own_routers
        labels: {severity: critical}
        annotations:
          summary: The merged LeaseSet expires within a minute
          description: It should have been made anew long ago. No router reports tunnels, or the leader cannot sign.

      - alert: OneleaseNotInNetDB
        expr: onelease_balancer_netdb_misses >= 3
        labels: {severity: critical}
        annotations:
          summary: The netDB does not have the Destination
          description: "Three frontends in a row did not find it: newcomers cannot come. See that a publisher has its router, and run onelease doctor --running."

      - alert: OneleaseFewRouters
        expr: onelease_balancer_leaseset_routers < 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The Destination hangs on one router
          description: The merged LeaseSet has leases of fewer than two. Leave this rule out where there is only one member.

      - alert: OneleaseRouterDown
        expr: onelease_balancer_frontend_usable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "frontend {{ $labels.frontend }} is away, or its router is"
          description: Its remotes are with the others meanwhile.

      - alert: OneleaseOnReserve
        expr: onelease_frontend_on_reserve == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lives on its reserve"
          description: No balancer has sent a LeaseSet for long; when the reserve expires the router has none.

      - alert: OneleaseSigningEnds
        expr: onelease_backend_signs_until_timestamp_seconds - time() < 600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} may sign for ten more minutes only"
          description: It gets its permission from the leading balancer, which it cannot reach.

      - alert: OneleasePluginRestarts
        expr: increase(onelease_service_restarts_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "plugin {{ $labels.service }} is started again and again"
          description: "onelease backend status says how it ended."

      - alert: OneleaseStreamsLost
        expr: increase(onelease_backend_stalls_unreachable_total[15m]) + increase(onelease_backend_stalls_broken_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lost streams with a router"
          description: Their remotes were not heard again. docs/streams.md says which remotes that happens to.

      - alert: OneleaseSAMPasswords
        expr: increase(onelease_sam_wrong_passwords_total[5m]) > 20
        labels: {severity: warning}
        annotations:
          summary: Somebody guesses passwords of the SAM bridge
          description: Or a client has an old one, and tries on.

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
