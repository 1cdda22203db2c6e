#!/usr/bin/env bash
# Runs the package's units as they are installed, under a systemd of their own (testboot.sh): a
# balancer, two frontends, a backend with a plugin, a SAM bridge and a site by "up", on the
# embedded network, and a router of Onelease that knows no other. It fetches the sites, has a plugin look for keys, reloads all, breaks a file of settings, has the
# watchdog end one that hangs, crashes each in every way, lets a plugin exhaust the memory, stops units while they reload or serve, and removes the package.
. "$(dirname "$0")/testboot.sh"

# served ADDRESS: its page is.
served() { curl -sSf --max-time 20 --proxy http://127.0.0.1:4444 "http://$1/" | grep 'still here'; }

# other UNIT WHAT VALUE: it shows another one.
other() { [ "$(shows "$1" "$2")" != "$3" ]; }

inside() {
	small_buffers
	install_version 1.0
	# The same programs, which also misbehave on a signal.
	cp /packages/faulty-onelease /usr/bin/onelease
	cp /packages/faulty-site /site
	onelease simnet --i2cp 127.0.0.1:7654 --i2cp 127.0.0.1:7664 --i2cp 127.0.0.1:7674 --http-proxy 127.0.0.1:4444 &
	first_balancer
	local n
	for n in 1 2; do frontend r$n $n "member = true" "publisher = true" "sam = [\"127.0.0.1:767$n\"]"; done
	backend k1
	echo '<h1>still here</h1>' >/srv/www/index.html
	chmod 755 /srv /srv/www
	head -c 6M /dev/urandom >/srv/www/large
	chmod 644 /srv/www/*
	settings sam <<-X
		admin = "unix:/run/onelease/sam.sock"
		router = [{ name = "a", address = "127.0.0.1:7654", roles = ["member", "publisher"] }, { name = "b", address = "127.0.0.1:7664" }]
	X
	settings up-site <<-X
		dir = "/var/lib/onelease/site"
		drain-limit = "30s"
		admin = "unix:/run/onelease/site.sock"
		router = [
		  { name = "a", address = "127.0.0.1:7654", roles = ["member", "publisher"], dont-publish = "normal" },
		  { name = "b", address = "127.0.0.1:7664", dont-publish = "normal" },
		]
		service = [{ builtin = "site", settings = { root = "/srv/www" } }]
	X
	echo 'id = 99' >/etc/onelease/private.network # without any other router
	chmod 644 /etc/onelease/private.network
	settings router <<-X
		dir = "/var/lib/onelease/router"
		network = "/etc/onelease/private.network"
	X
	onelease config check /etc/onelease/*.toml
	systemctl start onelease-frontend@r1 onelease-frontend@r2 onelease-backend@k1 onelease-sam onelease-up@site onelease-router
	for node in b1 r1 r2 k1 sam site; do await "$node is ready" ready $node; done
	await "the plugin's site" served "$b32"
	local site
	site=$(onelease status --admin unix:/run/onelease/site.sock --json | sed -n 's/.*"destination": "\([a-z2-7]*.b32.i2p\)".*/\1/p' | head -n 1)
	await "the site that is up" served "$site"
	for unit in onelease-balancer@b1 onelease-frontend@r1 onelease-backend@k1 onelease-sam onelease-up@site onelease-router; do
		echo "$unit: $(shows $unit StatusText)"
		[ "$(shows $unit WatchdogUSec)" = 1min ] && [ -n "$(shows $unit StatusText)" ] || fail "$unit says nothing to systemd"
	done
	[ -S /var/lib/onelease/router/router.sock ] && [ -f /var/lib/onelease/router/router.access ] || fail "no site could use the router"
	held
	confined "$site"
	reloads
	stops_during_reloads "$site"
	hangs
	crashes "$site"
	exhausts
	ends "$site"
	grows "$site"
	announces_restarts

	systemctl restart onelease-sam && fail "a bridge with a mistake in its file starts"
	[ "$(shows onelease-sam ActiveState) $(shows onelease-sam ExecMainStatus)" = "failed 2" ] || fail "it does not end with 2"
	sleep 1 # RestartSec is 0 by now
	[ "$(shows onelease-sam ActiveState) $(shows onelease-sam NRestarts)" = "failed 0" ] || fail "a mistake in a file makes the unit loop"
	sh /var/lib/dpkg/info/onelease.postinst configure 0 | grep 'onelease-backend@k1.service' || fail "an upgrade does not name what runs"
	dpkg --remove onelease
	for unit in onelease-balancer@b1 onelease-frontend@r1 onelease-frontend@r2 onelease-backend@k1; do
		[ "$(shows $unit ActiveState) $(shows $unit Result)" = "inactive success" ] || fail "$unit is $(shows $unit ActiveState), $(shows $unit Result)"
	done
	echo PASS
}

# held: the backend and its plugin may do little.
held() {
	local program plugin pid
	program=$(shows onelease-backend@k1 MainPID)
	plugin=$(pgrep -P "$program")
	for pid in $program $plugin; do
		grep -qE '^NoNewPrivs:\s1' /proc/$pid/status && grep -qE '^CapEff:\s0+$' /proc/$pid/status &&
			grep -qE '^Seccomp:\s2' /proc/$pid/status || fail "process $pid is not held"
	done
	grep -qE '^Max open files +4096 ' /proc/$plugin/limits || fail "the plugin has no limit"
	! tr '\0' '\n' </proc/$plugin/environ | grep NOTIFY_SOCKET || fail "the plugin could tell systemd something"
}

# confined ADDRESS: under both units that run plugins, one cannot read a key, and still serves.
confined() {
	cat >/prober <<-'X'
		#!/bin/sh
		for file in /var/lib/onelease/site.dat /var/lib/onelease/site/destination.dat /etc/onelease/up-site.toml /etc/passwd; do
			cat $file >/dev/null 2>&1 && printf y || printf n
		done >"$STATE_DIRECTORY/index.html"
		exec /site
	X
	chmod 755 /prober
	probes backend k1 "$b32"
	probes up site "$1"
	named_files "$1"
}

# named_files ADDRESS: the tables of plugins.md are true, with their literal paths.
named_files() {
	cat >/saver <<-'X'
		#!/bin/sh
		try() { sh -c "$1" >/dev/null 2>&1 && printf y || printf n; }
		{
			printf '%s ' "$FILE"
			try 'echo post >>"$FILE" && cp "$FILE" "$FILE-journal" && mv "$FILE-journal" "$FILE"'
			try 'cat "$FILE"'
			try 'cat /var/lib/onelease/site/destination.dat'
		} >"$STATE_DIRECTORY/index.html"
		exec /site
	X
	chmod 755 /saver
	[ -L /var/lock ] || ln -s /run/lock /var/lock # as on every Debian
	install -d -m 755 /home /home/ann
	install -d -o onelease /home/ann/blog
	install -m 644 /etc/hosts /etc/onelease/motd.txt
	install -m 444 -o onelease /etc/hosts /home/ann/blog/motd.txt
	install -m 600 -o onelease /etc/onelease/up-site.toml /home/ann/blog/up.toml

	follows_table "$1" 'Under the packaged unit:' /etc/onelease/up-site.toml
	edit onelease-up@site ProtectHome=no ProtectSystem=no ExecStart= 'ExecStart=/usr/bin/onelease up --config /home/ann/blog/up.toml'
	systemctl restart onelease-up@site
	follows_table "$1" 'configuration in /home/ann/blog:' /home/ann/blog/up.toml
	edit onelease-up@site
	systemctl restart onelease-up@site
	await "the site after the tables" served "$1"
}

# follows_table ADDRESS INTRODUCTION CONFIG: runs each row of the table after that text.
follows_table() {
	local before rows row path want
	before=$(cat "$3")
	rows=$(sed -n "\\,$2\$,,/^[A-Z]/p" /usr/share/doc/onelease/docs/plugins.md | grep '^| /')
	while read -r row; do
		path=$(grep -oE '^\| [^ ,]+' <<<"$row" | cut -c3-)
		case $row in # whether the plugin saves the file, reads it, and reads the key
		*'confined, and saves'*) want=yyn ;;
		*'does not start'*) want=refused ;;
		*'confined, and can read it'*) want=nyn ;;
		*'confined, and cannot use it'*) want=nnn ;;
		*) fail "unknown result in plugins.md: $row" ;;
		esac
		{
			grep -v '^service = ' <<<"$before"
			echo "service = [{ path = '/saver', unmanaged-data = true, env = { FILE = '$path' }, settings = { root = '/var/lib/onelease/site/services/saver/data' } }]"
		} >"$3"
		if [ $want = refused ]; then
			grep -qF "cannot save $path" <(onelease config check --role up "$3") || fail "not refused: $row"
		else
			systemctl reload onelease-up@site
			await "$row" has_page "$1" "$path $want"
		fi
		echo "true: $row"
	done <<<"$rows"
	echo "$before" >"$3"
	systemctl reload onelease-up@site
	await "the site after a table" served "$1"
	rm -r /var/lib/onelease/site/services/saver
}

# probes ROLE NAME ADDRESS: the same plugin reads all files once it is unconfined, so only Landlock hides them.
probes() {
	local file=/etc/onelease/$1-$2.toml unit=onelease-$1@$2 before setting
	local -A want=([false]=nnny [true]=yyyy)
	before=$(cat "$file")
	for setting in false true; do
		{
			grep -v '^service = ' <<<"$before"
			echo "service = [{ path = '/prober', unmanaged-data = true, unconfined = $setting, settings = { root = '/var/lib/onelease/$2/services/prober/data' } }]"
		} >"$file"
		systemctl reload "$unit"
		await "$unit with unconfined = $setting serves ${want[$setting]}" has_page "$3" "${want[$setting]}"
	done
	echo "$before" >"$file"
	systemctl reload "$unit"
	await "$unit serves its site again" served "$3"
	rm -r "/var/lib/onelease/$2/services/prober"
}

has_page() { curl -sSf --max-time 20 --proxy http://127.0.0.1:4444 "http://$1/" | tee /dev/stderr | grep -qx "$2"; }

# reloads: when one ends, what came of it is in the status.
reloads() {
	systemctl reload onelease-balancer@b1 onelease-frontend@r1 onelease-backend@k1 onelease-sam onelease-up@site
	await "the site after a reload" served "$b32"
	echo 'junk = 1' >>/etc/onelease/sam.toml
	if systemctl reload onelease-sam; then fail "a refused reload succeeds"; fi
	await "the status says that a reload failed" says onelease-sam 'settings before the last reload are in use.*junk'
}

# stops_during_reloads ADDRESS: systemd skips ExecStop then. The plugin is a script that SIGTERM would end before it saves.
stops_during_reloads() {
	cat >/keeper <<-'X'
		#!/bin/sh
		/site
		sleep 1
		echo saved >>"$STATE_DIRECTORY/journal"
	X
	cat >/silent <<-'X'
		#!/bin/sh
		touch "$STATE_DIRECTORY/started"
		exec sleep infinity
	X
	chmod 755 /keeper /silent
	stops_during_a_reload backend k1 "$b32"
	stops_during_a_reload up site "$1"
}

# stops_during_a_reload ROLE NAME ADDRESS: the reload waits for a second plugin, which never answers.
stops_during_a_reload() {
	local file=/etc/onelease/$1-$2.toml unit=onelease-$1@$2 services=/var/lib/onelease/$2/services before others reload
	local keeper="{ path = '/keeper', unmanaged-data = true, settings = { root = '/srv/www' } }"
	before=$(cat "$file")
	others=$(grep -v '^service = ' "$file")
	printf '%s\n' "$others" "service = [$keeper]" >"$file"
	systemctl reload "$unit"
	await "$unit serves from the script" served "$3"

	printf '%s\n' "$others" "service = [$keeper, { path = '/silent', unmanaged-data = true }]" >"$file"
	systemctl reload "$unit" &
	reload=$!
	await "$unit starts the second plugin" test -e "$services/silent/data/started"
	[ "$(shows "$unit" ActiveState)" = reloading ] || fail "$unit is $(shows "$unit" ActiveState), want reloading"
	systemctl stop "$unit"
	if wait "$reload"; then fail "a reload that a stop has canceled succeeds"; fi
	[ "$(cat "$services/keeper/data/journal")" = saved ] || fail "the plugin has not saved when $unit stopped during a reload"
	[ "$(shows "$unit" Result)" = success ] || fail "the result of $unit is $(shows "$unit" Result), want success"

	echo "$before" >"$file"
	rm -r "$services"/{keeper,silent}
	systemctl start "$unit"
	await_long "$unit serves its site again" served "$3"
}

# says UNIT PATTERN: its status does.
says() { shows "$1" StatusText | grep "$2"; }

# edit UNIT LINE...: gives it other settings.
edit() {
	mkdir -p "/run/systemd/system/$1.service.d"
	printf '%s\n' '[Service]' "${@:2}" >"/run/systemd/system/$1.service.d/edit.conf"
	systemctl daemon-reload
}

# ends ADDRESS: the only machine waits briefly for an open stream, beyond systemd's timeout but not for drain-limit.
ends() {
	local fetch
	edit onelease-up@site TimeoutStopSec=2
	curl -sSf --max-time 90 --limit-rate 100k --proxy http://127.0.0.1:4444 "http://$1/large" >/dev/null 2>&1 &
	fetch=$!
	await "a stream is open" open_stream
	SECONDS=0
	systemctl stop onelease-up@site
	echo "a stop took $SECONDS s"
	[ "$SECONDS" -ge 3 ] && [ "$(shows onelease-up@site Result)" = success ] || fail "the stop did not wait: $(shows onelease-up@site Result)"
	[ "$SECONDS" -lt 20 ] || fail "the stop waited for the download"
	kill $fetch 2>/dev/null || true
}

# grows ADDRESS: the site becomes a cluster, and a second unit joins it.
grows() {
	echo 'cluster = "127.0.0.1:7661"' >>/etc/onelease/up-site.toml
	systemctl start onelease-up@site
	await "the converted site is ready" ready site
	as onelease cluster invite --dir /var/lib/onelease/site >/etc/onelease/token
	chown onelease /etc/onelease/token
	settings up-second <<-X
		dir = "/var/lib/onelease/second"
		cluster = "127.0.0.1:7662"
		join = "/etc/onelease/token"
		admin = "unix:/run/onelease/second.sock"
		router = [{ name = "a", address = "127.0.0.1:7674", roles = ["member"], dont-publish = "normal" }]
		service = [{ builtin = "site", settings = { root = "/srv/www" } }]
	X
	systemctl start onelease-up@second
	await "the second machine is ready" ready second
	onelease status --admin unix:/run/onelease/second.sock | grep "$1" || fail "the second machine serves another address"
}

# announces_restarts: the process can distinguish a restart from a stop.
announces_restarts() {
	local unit=onelease-up@second action
	for action in restart try-restart; do
		systemctl "$action" $unit
		last_stop_has restart=true || fail "$action was not announced"
	done
	systemctl stop $unit
	last_stop_has restart=false || fail "a stop was announced as a restart"
}

open_stream() { curl -sS --unix-socket /run/onelease/site.sock http://onelease/metrics | grep '^onelease_streams_open.* [1-9]'; }

# hangs: a silent node is killed and started again.
hangs() {
	local was
	edit onelease-frontend@r2 WatchdogSec=3 RestartSec=0
	systemctl restart onelease-frontend@r2
	was=$(shows onelease-frontend@r2 MainPID)
	sleep 4 # as long as it would take to be killed
	[ "$(shows onelease-frontend@r2 MainPID)" = "$was" ] || fail "the watchdog kills a healthy node"
	kill -STOP "$was"
	await "the watchdog has the frontend started again" other onelease-frontend@r2 NRestarts 0
	await "it runs" ready r2
	[ "$(shows onelease-frontend@r2 MainPID)" != "$was" ] || fail "it is the same process"
}

# replaced UNIT PID: another process runs in it.
replaced() { other "$1" MainPID "$2" && [ "$(shows "$1" SubState)" = running ]; }

# crashes ADDRESS: every unit returns after a panic, a fatal error and a fault, and leaves no core file.
crashes() {
	local units=(onelease-balancer@b1 onelease-frontend@r1 onelease-backend@k1 onelease-sam onelease-up@site onelease-router)
	local unit signal node was
	# The machine's defaults would allow core files.
	mkdir -p /run/systemd/system.conf.d
	printf '[Manager]\nDefaultLimitCORE=infinity\n' >/run/systemd/system.conf.d/core.conf
	cp /etc/onelease/sam.toml /tmp/sam.toml
	sed -i /^junk/d /etc/onelease/sam.toml
	for unit in "${units[@]}"; do edit "$unit" RestartSec=0; done
	for signal in ALRM PWR SEGV; do
		for unit in "${units[@]}"; do
			was=$(shows "$unit" MainPID)
			kill "-$signal" "$was"
			await "$unit returns after SIG$signal" replaced "$unit" "$was"
			was=$(shows "$unit" MainPID)
			grep -qE '^Max core file size +0 +0 ' "/proc/$was/limits" || fail "$unit may write a core file"
			grep -qx 00000000 "/proc/$was/coredump_filter" || fail "$unit would pipe its memory to a crash handler"
		done
	done
	cp /tmp/sam.toml /etc/onelease/sam.toml
	[ -z "$(find /var/lib/onelease /run -name 'core*' ! -name core.conf)" ] || fail "there is a core file"
	for node in b1 r1 k1 site router; do
		onelease report --dir "/var/lib/onelease/$node" >/tmp/report
		for was in '"kind": "panic"' '"kind": "fatal error"' '"kind": "SIGSEGV"' 'main.misbehave (faults.go line'; do
			grep -qF "$was" /tmp/report || fail "the report of $node lacks $was: $(cat /tmp/report)"
		done
	done
	for node in b1 r1 k1 sam site; do await "$node is ready after its crashes" ready $node; done
	await "the plugin's site after the crashes" served "$b32"
	await "the site that is up after the crashes" served "$1"
}

# exhausts: the kernel kills a plugin that takes all of the unit's memory, and its host starts another.
exhausts() {
	local unit=onelease-backend@k1 host plugin group=
	host=$(shows $unit MainPID)
	plugin=$(pgrep -P "$host")
	[ "$(cat "/proc/$plugin/oom_score_adj")" -gt "$(cat "/proc/$host/oom_score_adj")" ] || fail "the kernel may choose the host"
	[ "$(shows $unit OOMPolicy)" = continue ] || fail "systemd would stop the host"
	if grep -qw memory /sys/fs/cgroup/cgroup.controllers 2>/dev/null; then
		systemctl set-property --runtime $unit MemoryMax=300M MemorySwapMax=0
	else # cgroup v1, whose kills systemd does not see
		mkdir /run/memory && mount -t cgroup -o memory cgroup /run/memory
		group=/run/memory/onelease-test-$(cat /etc/machine-id)
		mkdir "$group"
		echo 300M >"$group/memory.limit_in_bytes"
		echo 0 >"$group/memory.swappiness"
		echo "$host" >"$group/cgroup.procs"
		echo "$plugin" >"$group/cgroup.procs"
	fi
	kill -USR1 "$plugin"
	await "the kernel kills the plugin" test ! -e "/proc/$plugin"
	await "the plugin's site after that" served "$b32"
	if [ -n "$group" ]; then
		grep -q '^oom_kill 1' "$group/memory.oom_control" || fail "the kernel has not killed exactly one process"
		xargs -n 1 sh -c 'echo "$0" >/run/memory/cgroup.procs' <"$group/cgroup.procs"
		rmdir "$group"
	fi
	[ "$(shows $unit MainPID)" = "$host" ] || fail "the plugin has taken its host down"
}

# build_faulty NAME PACKAGE: builds a program with testdata/faults.go added to its source.
build_faulty() {
	printf '{"Replace": {"%s": "%s"}}' "${here%/*}/$2/faults.go" "$here/testdata/faults.go" >"$faulty/overlay.json"
	(cd "$here/.." && CGO_ENABLED=0 nice go build -trimpath -gcflags=all=-dwarf=false -buildvcs=false -overlay "$faulty/overlay.json" -o "$faulty/faulty-$1" "./$2")
}

case ${1:-} in
boot) mv "$faulty"/faulty-* "$tmp/packages/" && rm -r "$faulty" && boot ;;
inside) inside ;;
*)
	faulty=$(mktemp -d)
	export faulty
	build_faulty onelease cmd/onelease
	build_faulty site plugins/site/cmd/site
	outside 780 1.0
	;;
esac
