# shellcheck shell=bash
# What the scripts share that record golden files. The caller sets $here, and defines build_programs.
: "${here:?}"

# replace FILE PATTERN TEXT edits the release's source, and fails if that lacks the pattern.
replace() {
	if ! grep -qE "$2" "$1"; then
		echo "$1 has no match for '$2': update ${0##*/}" >&2
		exit 1
	fi
	sed -i -E "s/$2/$3/" "$1"
}

# record_in_namespace NAME COMMIT builds that commit, and runs the calling script with --in-namespace. The files
# that this leaves become testdata/NAME.
record_in_namespace() {
	if [ -e "$here/testdata/$1" ]; then
		echo "$1 is already recorded, and its files must not change" >&2
		exit 1
	fi

	export LC_ALL=C CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -gcflags=all=-dwarf=false'
	tree=$(mktemp -d)
	trap 'rm -rf "$tree"' EXIT
	git -C "$here/../.." archive "$2" | tar -x -C "$tree"
	cd "$tree" || exit
	mkdir files result

	# The only change to the program: certificates last as long as their CA, and tokens 68 years, or the tests would expire.
	replace cluster/pki/issue.go 'earlier\(now.Add\(lifetime\), ca.cert.NotAfter\)' 'ca.cert.NotAfter'
	replace balancer/controlplane/admission.go 'maxInviteLifetime = .*' 'maxInviteLifetime = 71 * 365 * 24 * time.Hour'
	replace balancer/controlplane/admission.go '\binviteLifetime += time.Hour' 'inviteLifetime = 600000 * time.Hour'

	build_programs
	unshare --net --mount --pid --fork --mount-proc "$here/${0##*/}" --in-namespace "$tree"
	tar -c -C files --hard-dereference --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=u+rw,go=rX . | gzip -9n >result/files.tar.gz
	mv result "$here/testdata/$1"
}

# enter TREE changes to the directory $out of the files, and starts a private network.
enter() {
	tree=$1
	PATH=$tree/bin:$PATH
	umask 077
	ip link set lo up

	# The status files name the directory, so it gets a path that is the same everywhere.
	out=/mnt
	mount --bind "$tree/files" "$out"
	cd "$out" || exit

	mkdir network
	TMPDIR=$tree run network record network
	await test -e network/network.toml
}

# run NAME COMMAND... starts a command in the background, until stop NAME.
declare -A pids
run() {
	"${@:2}" >"$tree/$1.log" 2>&1 &
	pids[$1]=$!
}
stop() {
	for name in "$@"; do
		kill "${pids[$name]}"
		wait "${pids[$name]}"
	done
}
# await COMMAND... repeats a command until it succeeds.
await() {
	for _ in $(seq 240); do
		if "$@" >/dev/null 2>&1; then return; fi
		sleep 1
	done
	echo "timed out: $*"
	tail -n 20 "$tree"/*.log
	exit 1
}
# crash NAME [CLIENT] kills a process, which leaves its cookies, and the command that waits for it.
crash() {
	local name victims=()
	for name in "$@"; do victims+=("${pids[$name]}"); done
	kill -KILL "${victims[@]}"
	wait "${victims[@]}" || true
}

# start_machine CLUSTER NAME ADDRESS FLAG... starts a machine with one site.
start_machine() {
	run "$2" onelease up --dir "$1/$2" --name "$2" --cluster "$3" --router own --network network/network.toml --hops 2 "${@:4}"
}
invite() { onelease cluster invite --dir "$1/one" --role node >"$tree/token"; }
has_voters() { [ "$(onelease cluster members --dir "$1/one" --json | grep -c '"voter": true')" = "$2" ]; }
