#!/usr/bin/env bash
# Runs three machines with one live copy as the package's units, under a systemd of their own (testboot.sh). Debian's
# daily jobs run as if a month had passed, and the live machine is then lost. A cleaner that ignores locks follows.
# shellcheck source=/dev/null
. "$(dirname "$0")/testboot.sh"

machines=(east west north)

inside() {
	install_version 1.0
	start_network
	start_cluster
	await_long "east serves" serves east

	local before
	before=$(plugins)
	run_daily_jobs
	serves east || fail "the live copy does not serve after a month"
	sleep 3 # Onelease looks for its files every 2 s
	[ "$(plugins)" = "$before" ] || fail "the daily jobs have ended a plugin"

	ls /{,var/}tmp/systemd-private-*-onelease-up@west.service-*/tmp/.hidden /var/tmp/systemd-private-*-onelease-up@west.service-*/tmp/plain ||
		fail "the daily jobs have deleted a plugin's file"

	SECONDS=0
	lose east
	await_long "west takes over" serves west
	echo "west has served $SECONDS s after the loss of east"
	[ "$(plugin_of west)" = "$(sed -n 2p <<<"$before")" ] || fail "the standby's plugin has not survived its first visitor"

	loses_private_tmp north
	echo PASS
}

# start_network keeps the network's files where the units see them. Only simnet's lock protects those from the cleaner.
start_network() {
	chmod 755 /srv
	install -d -o onelease /srv/network /srv/network/tmp
	as env TMPDIR=/srv/network/tmp onelease simnet --network /srv/network/network.toml --http-proxy 127.0.0.1:4444 >/result/simnet 2>&1 &
	await_long "the network" test -s /srv/network/network.toml
}

start_cluster() {
	# The plugin serves a page that it has written to a temporary directory at its start.
	cat >/app <<-'X'
		#!/bin/sh -e
		pages=$(mktemp -d)
		echo "$MACHINE" >"$pages/index.html"
		ln -sfn "$pages" "$STATE_DIRECTORY/pages"
		touch /tmp/.hidden /var/tmp/.hidden /var/tmp/plain || true # /tmp is deleted later
		exec /site
	X
	chmod 755 /app
	address=$(as onelease key generate /var/lib/onelease/site.dat)

	start_machine east 7661 'keys = "/var/lib/onelease/site.dat"'
	await_long "east is ready" ready east
	as onelease cluster invite --dir /var/lib/onelease/east --uses 2 | install -m 600 -o onelease /dev/stdin /etc/onelease/token
	start_machine west 7662 'join = "/etc/onelease/token"'
	start_machine north 7663 'join = "/etc/onelease/token"'
	await_long "west is ready" ready west
	await_long "north is ready" ready north
	await_long "three votes" has_three_voters
}

# start_machine NAME PORT LINE
start_machine() {
	settings "up-$1" <<-X
		$3
		name = "$1"
		dir = "/var/lib/onelease/$1"
		cluster = "127.0.0.1:$2"
		admin = "unix:/run/onelease/$1.sock"
		one-at-a-time = ["east", "west", "north"]
		failover-delay = "20s"
		own-router = [{ name = "a", network = "/srv/network/network.toml" }]
		[[service]]
		path = "/app"
		unmanaged-data = true
		env = { MACHINE = "$1" }
		settings = { root = "/var/lib/onelease/$1/services/app/data/pages" }
	X
	systemctl start "onelease-up@$1"
}

has_three_voters() { [ "$(as onelease cluster members --dir /var/lib/onelease/east --json | grep -c '"voter": true')" = 3 ]; }
serves() { [ "$(curl -sSf --max-time 15 --proxy http://127.0.0.1:4444 "http://$address/")" = "$1" ]; }
plugin_of() { pgrep -x -P "$(shows "onelease-up@$1" MainPID)" site; }
has_other_plugin() { plugin_of "$1" | grep -vx "$2"; }
plugins() { for name in "${machines[@]}"; do plugin_of "$name"; done; }

# run_daily_jobs runs them for 31 days, with the rules of Debian 13: /tmp keeps files for ten days, and /var/tmp for 30.
# A file's times of birth and change cannot be set, so a day lasts 200 ms instead.
run_daily_jobs() {
	mkdir -p /etc/tmpfiles.d /var/tmp /var/backups
	printf '%s\n' 'q /tmp 1777 root root 2s' 'q /var/tmp 1777 root root 6s' 'e /srv/network/tmp - - - 2s' >/etc/tmpfiles.d/tmp.conf
	systemd-run --quiet --unit control -p DefaultDependencies=no -p PrivateTmp=yes sh -c 'touch /tmp/unprotected; exec sleep infinity'
	await "another unit's file" has_control_file
	touch /srv/network/tmp/unprotected
	local seeds
	seeds=$(stat -c '%n %i %y' /srv/network/tmp/*/seeds/*)

	for _ in {1..31}; do
		sleep 0.2
		systemctl start systemd-tmpfiles-clean.service dpkg-db-backup.service
		systemctl reset-failed # or systemd would limit their starts
	done
	if has_control_file; then fail "the cleaner does not reach a unit's private /tmp, so this test shows nothing"; fi
	[ ! -e /srv/network/tmp/unprotected ] || fail "the cleaner does not reach simnet's directory, so this test shows nothing"
	[ "$(stat -c '%n %i %y' /srv/network/tmp/*/seeds/*)" = "$seeds" ] || fail "the cleaner has deleted files in a locked directory"
}

has_control_file() { compgen -G '/tmp/systemd-private-*-control.service-*/tmp/unprotected'; }

# lose NAME ends a machine without notice.
lose() {
	systemctl kill --signal KILL "onelease-up@$1"
	systemctl stop "onelease-up@$1" # or it would return
}

# loses_private_tmp NAME: that standby's /tmp is deleted from outside, so it accepts no further file. It repairs itself
# without a visitor, and can serve.
loses_private_tmp() {
	local was
	was=$(plugin_of "$1")
	rm -r /tmp/systemd-private-*-"onelease-up@$1.service"-*
	await_long "$1 replaces its plugin" has_other_plugin "$1" "$was"
	await_long "$1 is chosen" as onelease cluster choose "$1" --dir "/var/lib/onelease/$1"
	await_long "$1 serves" serves "$1"
}

case ${1:-} in
boot) boot ;;
inside) inside ;;
*) outside 540 1.0 ;;
esac
