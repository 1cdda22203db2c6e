#!/usr/bin/env bash
# Runs "A unit of your own" of docs/packaging.md under a systemd of its own (testboot.sh). Its plugins die of SIGTERM: one
# is written in Python, and one is built with release 0.11. Both save only at their stop. A third, built with this release, also
# saves when Onelease is killed. The packaged unit then runs the same plugins. Needs python3-grpcio.
# shellcheck source=/dev/null
. "$(dirname "$0")/testboot.sh"

plugins=(python released current)
dir=/var/lib/onelease/site

# build_extras puts the manual and the application of test/stops beside the packages.
# shellcheck disable=SC2154 # testboot.sh sets here and tmp
build_extras() {
	local repository=$here/.. tree=$tmp/release extras=$tmp/packages
	mkdir "$tree"
	git -C "$repository" archive "$("$repository/test/released/releases/commit.sh" 0.11)" | tar -x -C "$tree"
	CGO_ENABLED=0 nice go -C "$tree" build -trimpath -gcflags=all=-dwarf=false -o "$extras/released" ./test/stops/testdata/plugin
	CGO_ENABLED=0 nice go -C "$repository" build -trimpath -gcflags=all=-dwarf=false -o "$extras/current" ./test/stops/testdata/plugin

	sed 's|ROOT/examples/plugin-python|/packages|' "$repository/test/stops/testdata/plugin.py" >"$extras/python"
	cp "$repository/examples/plugin-python/shout.py" "$repository/docs/packaging.md" "$extras"
	chmod 755 "$extras"/{released,current,python,shout.py}
}

inside() {
	install_version 1.0
	start_network
	configure
	write_unit
	systemctl start mine
	await_long "the plugins serve" all_serve
	[ "$(shows mine TimeoutStopUSec)" = 6min ] || fail "systemd would not wait for a save of drain-limit + 10 s"

	saves_at_a_restart
	saves_at_a_crash
	saves_during_a_reload mine
	saves_in_the_packaged_unit
	kills_what_ignores_sigterm
	reports_the_loss_by_default
	echo PASS
}

start_network() {
	install -d -o onelease /srv/network
	chmod 755 /srv
	as env TMPDIR=/srv/network onelease simnet --network /srv/network/network.toml --http-proxy 127.0.0.1:4444 >/result/simnet 2>&1 &
	await_long "the network" test -s /srv/network/network.toml
}

# configure gives each plugin a site.
configure() {
	local name no_tls
	{
		cat <<-X
			dir = "$dir"
			own-router = [{ name = "a", network = "/srv/network/network.toml" }]
		X
		for name in "${plugins[@]}"; do
			as onelease key generate "/var/lib/onelease/$name.dat" >"/result/$name.address"
			no_tls=false
			[ "$name" != python ] || no_tls=true
			cat <<-X
				[[site]]
				name = "$name"
				keys = "/var/lib/onelease/$name.dat"
				service = [{ path = "/packages/$name", no-tls = $no_tls }]
			X
		done
	} | settings mine
}

# write_unit [SCRIPT] writes the unit with the manual's lines, which that script for sed may edit.
write_unit() {
	{
		printf '%s\n' '[Unit]' DefaultDependencies=no '[Service]' User=onelease StandardError=append:/result/nodes
		echo 'ExecStart=/usr/bin/onelease up --config /etc/onelease/mine.toml'
		sed -n '/^### A unit of your own/,/^## /s/^    //p' /packages/packaging.md | sed "${1:-}"
	} >/etc/systemd/system/mine.service
	systemctl daemon-reload
}

visit() { curl -sSf --max-time 15 --proxy http://127.0.0.1:4444 "http://$(cat "/result/$1.address")$2"; }
all_serve() { visit python / && visit released / && visit current /; }
saves_of() { find "$dir" -path "*/services/$1/data/journal" -exec grep -c saved {} + || true; }

# prepare_slow_saves makes sure that no plugin has saved before systemd's signal could reach it.
prepare_slow_saves() {
	local name
	for name in "${plugins[@]}"; do await_long "$name prepares a slow save" visit "$name" /slow-save; done
}

restart_with_slow_saves() {
	prepare_slow_saves
	systemctl restart mine
}

saves_at_a_restart() {
	local name
	restart_with_slow_saves
	last_stop_has restart=true || fail "the restart was not announced"
	for name in "${plugins[@]}"; do
		[ "$(saves_of "$name")" = 1 ] || fail "$name has not saved at a restart"
	done
	await_long "the plugins serve again" all_serve
	await_long "the status has no warning" as onelease status --dir "$dir" --check
}

saves_at_a_crash() {
	await_long "current prepares a slow save" visit current /slow-save
	kill -9 "$(shows mine MainPID)"
	await_long "current has saved again" has_saved_twice
	await_long "the plugins serve after the crash" all_serve
}

has_saved_twice() { [ "$(saves_of current)" = 2 ]; }

# saves_during_a_reload UNIT stops that unit while it reloads, when systemd skips ExecStop.
saves_during_a_reload() {
	local name
	local -A before
	mkdir -p "/etc/systemd/system/$1.service.d"
	printf '[Service]\nExecReload=\nExecReload=-/bin/sleep infinity\n' >"/etc/systemd/system/$1.service.d/reload.conf"
	systemctl daemon-reload

	prepare_slow_saves
	for name in "${plugins[@]}"; do before[$name]=$(saves_of "$name"); done
	systemctl reload --no-block "$1"
	await_long "$1 reloads" is_reloading "$1"
	systemctl stop "$1"

	for name in "${plugins[@]}"; do
		[ "$(saves_of "$name")" = $((before[$name] + 1)) ] || fail "$name has not saved when $1 stopped during a reload"
	done
	[ "$(shows "$1" Result)" = success ] || fail "the result of $1 is $(shows "$1" Result), want success"
}

is_reloading() { [ "$(shows "$1" ActiveState)" = reloading ]; }
kill_lines_of() { systemctl cat "$1" | grep -E '^(KillMode|FinalKillSignal|ExecStopPost)='; }

saves_in_the_packaged_unit() {
	settings up-mine </etc/onelease/mine.toml
	systemctl start onelease-up@mine
	saves_during_a_reload onelease-up@mine
	diff <(kill_lines_of onelease-up@mine) <(kill_lines_of onelease-backend@mine) || fail "a backend's unit stops differently"
}

# kills_what_ignores_sigterm runs a shell with the manual's lines, whose child outlives it.
kills_what_ignores_sigterm() {
	echo '(trap "" TERM; exec flock /tmp/stubborn.lock sleep infinity) & exec sleep infinity' >/srv/stubborn.sh
	write_unit s/6min/2/
	sed 's|^ExecStart=.*|ExecStart=/bin/sh /srv/stubborn.sh|' /etc/systemd/system/mine.service >/etc/systemd/system/stubborn.service
	systemctl daemon-reload
	systemctl start stubborn
	await "the child runs" is_stubborn_running
	systemctl stop stubborn
	await "the child is killed" is_stubborn_gone
}

is_stubborn_running() { grep -q ":$(stat -c %i /tmp/stubborn.lock) " /proc/locks; }
is_stubborn_gone() { ! is_stubborn_running; }

# reports_the_loss_by_default is the control: by default, systemd signals every process of a unit.
reports_the_loss_by_default() {
	local name
	write_unit '/^ExecStop/d; /Kill/d'
	systemctl start mine
	restart_with_slow_saves
	await_long "the plugins serve again" all_serve
	as onelease status --dir "$dir" >/result/status || true
	for name in python released; do
		grep "data $name: writes may be lost.*signal: terminated" /result/status || fail "no warning for $name: $(cat /result/status)"
	done
}

case ${1:-} in
boot) boot ;;
inside) inside ;;
*) outside 600 1.0 ;;
esac
