# shellcheck shell=bash
# Upgrades of a machine behind a NAT from release 0.6, from 0.7, and from 0.6 by way of 0.7, and then the commands of
# docs/going-public.md. It uses the machines of testedge.sh, which reads this file, and needs the git history.
#
# shellcheck disable=SC2154,SC2034 # testboot.sh sets here and tmp, and testedge.sh reads b32

fixed=192.175.48.201

# The functions below run on a machine.

link_address() { ip route show table local protocol 79 | cut -d ' ' -f 2; }
old_address() { ip -oneline -4 address show dev lo | sed -n 's/.* inet \([0-9.]*\)\/32 .*/\1/p'; }
connections() { grep -c 'edge connected' /result/nodes || true; }
fresh_starts() { grep 'edge connected' /result/nodes | grep -cv 'tunnels-kept=true' || true; }
connected_after() { [ "$(connections)" -gt "$1" ]; }
is_filtered() { nft list table ip onelease | grep -qF "$(link_address)"; }
files_of() { sed -n 's/^Max open files *\([0-9]*\).*/\1/p' "/proc/$1/limits"; }

# reconnects COMMAND... checks that the site connects to its edge again after a command.
reconnects() {
	local before began=$SECONDS
	before=$(connections)
	"$@"
	await "a connection to the edge after $*" connected_after "$before"
	echo "the site is connected $((SECONDS - began)) s after the start of: $*"
}

# has_secret_address checks the address, that the user i2pd gets no answer there, and that no output has it.
has_secret_address() {
	local link code=0
	link=$(link_address)
	[[ $link =~ ^[0-9.]+$ && $link != "$fixed" ]] || fail "the link addresses are \"$link\", want one random address"
	[ -z "$(old_address)" ] || fail "lo has the address $(old_address), which other programs see"
	setpriv --reuid i2pd --regid i2pd --clear-groups timeout 2 bash -c ": </dev/tcp/$link/9" || code=$?
	[ "$code" = 124 ] || fail "i2pd's connection to the link address ended with $code, want a timeout"
	{ onelease status --all; onelease doctor; onelease report; journalctl; } >/tmp/out 2>&1 || true
	if grep -rsF "$link" /tmp/out /result/nodes /etc /var/lib/onelease; then fail "the link address is shown or stored"; fi
}

# changes_over checks that an upgrade gives the machine another address, and that the site keeps its tunnels.
changes_over() {
	local old router starts
	old=$(old_address)
	[ -n "$old" ] || fail "the earlier release has not added its address"
	router=$(shows i2pd MainPID)
	starts=$(fresh_starts)
	reconnects install_version 1.0
	await "a connection from the new address" sh -c "ss -Htn state established src $(link_address) | grep -q ."
	await "the site's status" onelease status --check
	[ "$(shows i2pd MainPID)" = "$router" ] || fail "the upgrade restarted i2pd"
	[ "$(fresh_starts)" = "$starts" ] || fail "the upgrade cost the site its tunnels"
	[ "$(link_address)" != "$old" ] || fail "the upgrade kept an address that may have been published"
	has_secret_address
}

# upgrades_in_place checks that an upgrade restarts nothing once the machine has changed over.
upgrades_in_place() {
	local before
	before=$(processes && link_address)
	install_version 1.0
	[ "$(processes && link_address)" = "$before" ] || fail "the upgrade restarted i2pd or the site, or changed the address"
}

upgrade_gave_resources() {
	if prlimit --nofile=524288 true 2>/dev/null; then # a container may forbid that
		[ "$(files_of "$(shows i2pd MainPID)")" -gt 8192 ] || fail "the running i2pd keeps its 8,192 files"
	fi
	[ -e /etc/systemd/system/i2pd.service.d/onelease-resources.conf ] || fail "the upgrade gives i2pd no resources"
}

filter_survives_firewall() {
	local action link
	link=$(link_address)
	echo 'flush ruleset' >/etc/nftables.conf
	for action in start reload restart stop; do
		systemctl "$action" nftables
		await "the filter after a $action of nftables" is_filtered
	done
	[ "$(link_address)" = "$link" ] || fail "the firewall changed the link address"
}

advice() { { onelease status || true; } | grep -m 1 -oE 'systemctl [a-z-]+ onelease-edge-address'; }

# advice_restores_address removes the address while its unit is active, and runs the command that the status prints.
advice_restores_address() {
	ip route flush table local protocol 79
	await "the advice in the status" advice
	reconnects sh -c "$(advice)"
	has_secret_address
}

pin_fixed_address() {
	local port
	port=$(sed -n 's/^port = \([0-9]*\) .*/\1/p' /etc/i2pd/i2pd.conf)
	sed -i "/^edge = /a edge-address = \"$fixed:$port\"" /etc/onelease/up-site.toml
}

confine_site() {
	ln -s /usr/share/onelease/systemd/confine.conf /etc/systemd/system/onelease-up@site.service.d/
	systemctl daemon-reload
}

status_warns() { { onelease status || true; } | grep -qF "fixed address $fixed"; }

# keeps_manual_address checks that an address which the operator has added stays, with warnings.
keeps_manual_address() {
	local dropin=/etc/systemd/system/onelease-up@site.service.d/setup-address.conf
	mv $dropin /tmp/
	systemctl daemon-reload
	systemctl stop onelease-edge-address
	ip address add $fixed/32 dev lo scope host
	reconnects install_version 1.0
	grep -q WARNING /tmp/dpkg || fail "the upgrade does not warn of the fixed address"
	[ "$(old_address)" = "$fixed" ] || fail "the upgrade changed an address that was added by hand"
	await "the warning in the status" status_warns
	await "the site's readiness" onelease status
	onelease doctor --quick >/tmp/out || fail "the doctor fails: $(cat /tmp/out)"
	grep -qF $fixed /tmp/out || fail "the doctor does not warn: $(cat /tmp/out)"
	mv /tmp/setup-address.conf $dropin
	systemctl daemon-reload
}

has_resources() { [ "$(files_of "$(shows i2pd MainPID)")" -gt 8192 ] || fail "i2pd keeps its 8,192 open files"; }

# raises_connection_table uses files that stand for the kernel's settings, which a namespace cannot change.
raises_connection_table() {
	local dir=/proc/sys/net/netfilter
	mount -t tmpfs tmpfs $dir
	echo 8192 | tee $dir/nf_conntrack_max >$dir/nf_conntrack_buckets
	systemctl restart i2pd
	[ "$(cat $dir/* | xargs)" = '131072 131072' ] || fail "the connection table has the sizes $(cat $dir/*), want 131072"
	umount $dir
}

# erase removes the package, and also the data that a purge keeps.
erase() {
	dpkg --purge onelease
	rm -rf /etc/onelease /var/lib/onelease /run/onelease*
}

removal_leaves_nothing() {
	[ -n "$(link_address)" ] || fail "there is no link address to remove"
	dpkg --remove onelease
	[ -z "$(link_address)$(nft list ruleset)" ] || fail "the link address or its filter outlives the package"
}

# The functions below run in the world.

# by_hand follows the steps of docs/edges.md on Debian's own files.
by_hand() {
	local pattern
	on west type_in "$(documented docs/edges.md 'onelease config example i2pd') | cat - /etc/i2pd/i2pd.conf >conf; cat conf >/etc/i2pd/i2pd.conf"
	for pattern in 'sudo install' 'sudo systemctl daemon-reload' 'sudo systemctl restart i2pd' 'sudo systemctl enable'; do
		on west type_in "$(documented docs/edges.md "$pattern" | xargs)" || fail "\"$pattern\" failed on west"
	done
	on west has_resources
	on west raises_connection_table
	on west await "a suitable edge" sh -c "$(documented docs/edges.md 'onelease doctor') | grep 'is suitable'"
}

first_trial() {
	local line
	on east sed -i 's/--sam.enabled=false//' /etc/default/i2pd
	on east start_i2pd
	follow east 'apt install'
	while read -r -u 3 line; do
		echo "--- after $SECONDS s, on east: $line"
		on east type_in "${line//| sudo /| }" || fail "\"$line\" failed on east"
	done 3< <(commands docs/going-public.md)
	on east test -s report.json || fail "the trial has no report"
	on east type_in 'sudo onelease setup --undo'
}

# set_up_with RELEASE installs that release on west, which has none, and has it take over the site.
set_up_with() {
	on west install_version "$1"
	b32=$(on west onelease key show /var/lib/i2pd/blog.dat | grep -oE '[a-z2-7]{52}\.b32\.i2p' | head -n 1)
	on west onelease setup --yes --skip ssh
	new_visitor
	visit
}

# undo_setup checks that west's files are again those in $original.
undo_setup() {
	on west rm -f /etc/systemd/system/onelease-up@site.service.d/confine.conf
	follow west 'setup --undo'
	diff <(echo "$original") <(i2pd_files west) || fail "the undo left changes on west"
}

# start_over_with RELEASE returns the site to i2pd, and sets west up from scratch.
start_over_with() {
	undo_setup
	on west erase
	set_up_with "$1"
}

restart_site() { on west reconnects systemctl restart onelease-up@site; }

changeover() {
	local original release
	start_world
	on west add_tunnel
	on west start_i2pd
	on west install_version 0.6 # its files belong to the original
	on west await "the tunnel's keys" test -s /var/lib/i2pd/blog.dat -a -s /var/lib/i2pd/ssh.dat
	original=$(i2pd_files west)

	set_up_with 0.6
	on west changes_over
	on west upgrade_gave_resources
	visit
	address_is_hidden
	on west upgrades_in_place
	on west filter_survives_firewall
	visit

	start_over_with 0.7
	on west changes_over
	visit

	start_over_with 0.6
	on west pin_fixed_address
	restart_site
	on west changes_over
	visit

	for release in 0.6 0.7; do
		start_over_with 0.6
		on west confine_site
		restart_site
		if [ $release = 0.7 ]; then
			on west reconnects install_version 0.7
			restart_site
		fi
		on west changes_over
		on west is_confined
		visit
	done
	on west advice_restores_address
	visit

	on west keeps_manual_address
	visit
	on west reconnects type_in "$(documented docs/edges.md 'sudo systemctl enable --now onelease-edge-address' | xargs)"
	on west has_secret_address
	on west systemctl disable onelease-edge-address
	on west reconnects systemctl restart i2pd
	on west has_resources
	on west onelease setup --yes # on a small machine, it lowers the limit on transit
	on west repeats 'onelease setup'
	visit

	undo_setup
	by_hand
	on west removal_leaves_nothing

	first_trial
	echo PASS
}
