#!/usr/bin/env bash
# Runs "A unit of your own" of docs/packaging.md under a systemd of its own (testboot.sh). Its plugins die of SIGTERM: one
# is written in Python, and one is built with release 0.11. Both save only at their stop. A third, built with this release, also
# saves when Onelease is killed. Needs python3-grpcio.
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
	reports_the_loss_without_exec_stop
	echo PASS
}

start_network() {
	install -d -o onelease /srv/network
	chmod 755 /srv
	as onelease simnet --network /srv/network/network.toml --http-proxy 127.0.0.1:4444 >/result/simnet 2>&1 &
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

# restart_with_slow_saves makes sure that no plugin has saved before systemd's signal could reach it.
restart_with_slow_saves() {
	local name
	for name in "${plugins[@]}"; do await_long "$name prepares a slow save" visit "$name" /slow-save; done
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

# reports_the_loss_without_exec_stop is the control: by default, systemd signals every process of a unit.
reports_the_loss_without_exec_stop() {
	local name
	write_unit /^ExecStop=/d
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
*) outside 420 1.0 ;;
esac
