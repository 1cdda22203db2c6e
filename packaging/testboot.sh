# For testunits.sh, testupgrade.sh and testedge.sh, which read it: a systemd in namespaces of its own, with
# the machine's programs, the package, and the embedded network. The machine itself stays as
# it is. Needs root, systemd, util-linux, curl and Go.
#
# The script is started anew twice: "boot" makes a root and has systemd run there, which starts
# the script's function "inside"; that must end with "echo PASS".
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)

fail() { echo "FAIL: $*" >&2; exit 1; }

# install_system fills the current directory, which is the root of a new machine.
install_system() {
	local dir
	chmod 755 . # tmpfs is for all to write
	mkdir -p usr etc/systemd/system var/lib/dpkg/{info,updates,triggers} var/{log,tmp} proc sys dev run tmp result old srv/www upper work
	touch var/lib/dpkg/{status,available}
	chmod 1777 tmp var/tmp
	for dir in bin sbin lib lib64; do ln -s usr/$dir $dir; done
	cp -a /etc/{passwd,group,nsswitch.conf,hosts,ld.so.cache} etc/
	tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
	cp -r "$tmp/packages" "$tmp/site" "$here" .
	cat >etc/systemd/system/inside.service <<-UNIT
		[Unit]
		DefaultDependencies=no
		[Service]
		Type=oneshot
		ExecStart=/bin/bash /packaging/$(basename "$0") inside
		ExecStopPost=/bin/systemctl exit --force 0
		StandardOutput=append:/result/log
		StandardError=append:/result/log
	UNIT
	mkdir etc/systemd/system/onelease-.service.d
	printf '[Service]\nStandardError=append:/result/nodes\n' >etc/systemd/system/onelease-.service.d/log.conf
}

# boot is the namespaces' first process; all that it mounts goes with it. A machine that boots again
# keeps its root in the directory "disk".
boot() {
	local root=$tmp/root n
	mount --make-rprivate /
	if [ -n "${disk:-}" ]; then mount --bind "$disk" "$root"; else mount -t tmpfs tmpfs "$root"; fi
	cd "$root"
	[ -d usr ] || install_system
	mount -t overlay -o "lowerdir=/usr,upperdir=$root/upper,workdir=$root/work" overlay usr
	mount -t proc proc proc
	mount -t sysfs sysfs sys
	mount -t tmpfs tmpfs sys/fs/cgroup # of the machine's groups, it sees its own alone
	if [ "$groups" != /sys/fs/cgroup/systemd ]; then
		mount -t cgroup2 cgroup2 sys/fs/cgroup
	else
		mkdir sys/fs/cgroup/systemd
		mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
	fi
	mount -t tmpfs -o mode=755 tmpfs run
	mount -t tmpfs -o mode=755 tmpfs dev
	mkdir dev/{shm,pts,mqueue,hugepages}
	mount -t devpts devpts dev/pts
	for n in null zero full random urandom tty; do touch dev/$n && mount --bind /dev/$n dev/$n; done
	ln -s pts/ptmx dev/ptmx
	ln -s /proc/self/fd dev/fd
	mount --bind "$tmp/result" result
	if [ -n "${i2pd:-}" ]; then mkdir -p opt/i2pd && mount --bind -o ro "$i2pd" opt/i2pd; fi
	ip link set lo up
	pivot_root . old
	umount -l /old
	mount --make-rshared / # else services don't see the credentials that systemd has for them
	exec env -i container=onelease PATH=/usr/bin:/usr/sbin /lib/systemd/systemd --system --unit=inside.service
}

# tidy takes away what outside has made. The namespaces' processes may take a while to go.
tidy() {
	for _ in {1..50}; do
		find "${own_groups[@]}" -depth -type d -exec rmdir {} + 2>/dev/null && break
		sleep 0.1
	done
	rm -rf "$tmp"
}

# build_package VERSION builds the work tree as that version, and build_package release-NUMBER builds an earlier release.
build_package() {
	local version=${1#release-} commit=test tree=$here/.. deb
	if [[ $1 = release-* ]]; then
		commit=$("$here/../test/released/releases/commit.sh" "$version")
		tree=$tmp/release-$version
		mkdir "$tree"
		git -C "$here/.." archive "$commit" | tar -x -C "$tree" || fail "commit $commit is missing: fetch the whole history"
		# With its own flags, release 0.6 would compile the standard library and all dependencies again.
		sed -i 's/^go build -trimpath -ldflags/go build -trimpath -gcflags=all=-dwarf=false -ldflags/' "$tree/packaging/build.sh"
	fi
	deb=$(VERSION=$version COMMIT=$commit SOURCE_DATE_EPOCH=1767225600 COMPRESSION=none DIST=$tmp/dist nice "$tree/packaging/build.sh")
	mv "$deb" "$tmp/packages/$version.deb"
}

# outside LIMIT VERSION...: makes a package of each version, and boots. LIMIT is in seconds, and excludes the builds.
# A script's function build_extras may add files to $tmp/packages. A script with several machines sets "first" to the step that boots them.
outside() {
	local limit=$1 version
	shift
	[ "$(id -u)" = 0 ] || fail "it needs root, for namespaces"
	tmp=$(mktemp -d)
	groups=/sys/fs/cgroup/systemd
	[ -z "${unified:-}" ] || groups=/sys/fs/cgroup/unified # IPAddressDeny needs cgroup v2
	[ -d $groups ] || groups=/sys/fs/cgroup
	group=$groups/onelease-test-$$
	export tmp groups group
	own_groups=("$group")
	# systemd also mounts cgroup v2 if the machine has both kinds, and would remove other tests' empty groups there.
	if [ $groups = /sys/fs/cgroup/systemd ] && [ -d /sys/fs/cgroup/unified ]; then
		own_groups+=("/sys/fs/cgroup/unified/onelease-test-$$")
	fi
	trap tidy EXIT
	mkdir "${own_groups[@]}"
	chmod 755 "$tmp"
	mkdir "$tmp/root" "$tmp/result" "$tmp/packages"
	for version in "$@"; do build_package "$version"; done
	(cd "$here/.." && CGO_ENABLED=0 nice go build -trimpath -gcflags=all=-dwarf=false -o "$tmp/site" ./plugins/site/cmd/site)
	if declare -F build_extras >/dev/null; then build_extras; fi
	chmod 755 "$tmp/packages" "$tmp/site"
	(
		for own in "${own_groups[@]}"; do echo "$BASHPID" >"$own/cgroup.procs"; done
		exec timeout -k 5 "$limit" unshare --mount --pid --fork --net --cgroup --uts --ipc --kill-child "$0" "${first:-boot}"
	) &
	booted=$!
	trap 'kill "$booted"' TERM INT
	wait "$booted" || wait "$booted" || true # the first one may be cut by a signal
	[ ! -s "$tmp/result/log" ] || cat "$tmp/result/log"
	[ -z "${KEEP:-}" ] || cp -r "$tmp/result/." "$KEEP"
	if grep -rasE 'recovered from a panic|HTTP handler panicked' "$tmp/result"; then fail "a process has recovered from a panic"; fi
	[ "$(tail -n 1 "$tmp/result/log" 2>/dev/null)" = PASS ] && return
	echo "--- the last that nodes have logged; KEEP=DIRECTORY keeps all" && tail -n 100 "$tmp/result/nodes"
	fail "$(basename "$0"): not as it should be"
}

# The functions below are for inside.

install_version() { dpkg --force-unsafe-io --install "/packages/$1.deb" 2>&1 | tee /tmp/dpkg || fail "dpkg does not install version $1"; }

# small_buffers: else the kernel takes in most of a download at once, and its stream ends. With
# loopback's usual MTU a segment can exceed the free buffer, and TCP then backs off for minutes.
small_buffers() {
	ip link set lo mtu 1500
	for dir in r w; do echo 4096 65536 131072 >/proc/sys/net/ipv4/tcp_${dir}mem; done
}

as() { setpriv --reuid onelease --regid onelease --clear-groups --inh-caps=-all "$@"; }

# settings NAME, on stdin.
settings() { cat >"/etc/onelease/$1.toml" && chgrp onelease "/etc/onelease/$1.toml" && chmod 640 "/etc/onelease/$1.toml"; }

# await WHAT COMMAND...: until it succeeds, or for half a minute.
await() {
	local what=$1
	shift
	for _ in {1..150}; do
		"$@" >"${tmp:-/tmp}/awaited" 2>&1 && return
		sleep 0.2
	done
	cat "${tmp:-/tmp}/awaited"
	fail "$what: not within half a minute"
}

# await_long WHAT COMMAND...: like await, for three minutes.
await_long() {
	local end=$((SECONDS + 180))
	until "${@:2}" >/result/awaited 2>&1; do
		[ "$SECONDS" -lt "$end" ] || fail "$1: not within three minutes: $(cat /result/awaited)"
		sleep 1
	done
}

ready() { onelease status --admin "unix:/run/onelease/$1.sock"; }
last_stop_has() { grep -a 'sites draining' /result/nodes | tail -n 1 | grep -F "$1"; }
shows() { systemctl show -p "$2" --value "$1"; }
join() { as onelease cluster invite --dir b1 --role "$2" --name "$1" 2>/dev/null | as onelease cluster join --dir "$1" "${@:3}" >/dev/null; }

# first_balancer makes a cluster with b1, which runs. Balancers get the passphrase from systemd.
first_balancer() {
	umask 077
	cd /var/lib/onelease
	b32=$(as onelease key generate site.dat)
	head -c 18 /dev/urandom | base64 | as tee pass >/dev/null
	as onelease cluster init --dir b1 --name b1 --address 127.0.0.1:17651 --keys site.dat --passphrase-file pass >/dev/null
	chown root:root pass
	mkdir -m 755 /etc/systemd/system/onelease-balancer@.service.d
	printf '[Service]\nLoadCredential=pass:/var/lib/onelease/pass\n' >/etc/systemd/system/onelease-balancer@.service.d/pass.conf
	chmod 644 /etc/systemd/system/onelease-balancer@.service.d/pass.conf
	systemctl daemon-reload
	balancer_settings b1
	systemctl start onelease-balancer@b1
	await "a leader" as onelease cluster members --dir b1
}

balancer_settings() {
	settings "balancer-$1" <<-X
		dir = "/var/lib/onelease/$1"
		passphrase-file = "/run/credentials/onelease-balancer@$1.service/pass"
		admin = "unix:/run/onelease/$1.sock"
	X
}

# frontend NAME NUMBER LINE...: joins one, beside the router of that number, with those lines in
# its settings.
frontend() {
	join "$1" frontend
	{
		cat <<-X
			dir = "/var/lib/onelease/$1"
			router = "127.0.0.1:76$((44 + 10 * $2))"
			admin = "unix:/run/onelease/$1.sock"
		X
		printf '%s\n' "${@:3}"
	} | settings "frontend-$1"
}

# backend NAME: joins one, with the plugin site, at frontends r1 and r2.
backend() {
	join "$1" backend
	settings "backend-$1" <<-X
		dir = "/var/lib/onelease/$1"
		admin = "unix:/run/onelease/$1.sock"
		frontend = [{ name = "r1", address = "127.0.0.1:7671" }, { name = "r2", address = "127.0.0.1:7672" }]
		service = [{ path = "/site", open-files = 4096, settings = { root = "/srv/www" } }]
	X
}
