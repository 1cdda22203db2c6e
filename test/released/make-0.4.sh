#!/bin/bash
# Records release 0.4 in testdata/0.4, using that commit's own code on a private network.
# Needs root, for namespaces. For a later release, copy this script; do not overwrite the data.
set -euo pipefail
release=0.4
here=$(cd "$(dirname "$0")" && pwd)
commit=$("$here/releases/commit.sh" $release)
out=$here/testdata/$release

if [ $# -eq 0 ]; then
	tree=$(mktemp -d)
	trap 'rm -rf "$tree"' EXIT
	git -C "$here/../.." archive "$commit" | tar -x -C "$tree"
	cd "$tree"
	rm -rf "$out" && mkdir "$out"

	# Names, except those that earlier releases list already.
	go test -vet=off ./test/released -run '^TestAPI$' -record
	go test -vet=off ./cmd/onelease -run '^TestReleasedNames$' -record-released
	for list in api.txt commands.txt; do
		grep -vxFf "$here/testdata/0.1/$list" -f "$here/testdata/0.2/$list" -f "$here/testdata/0.3/$list" "test/released/$list" >"$out/$list"
	done

	# The only change to the program: certificates and tokens last 70 years, or the tests would expire.
	sed -i 's/caYears = 10/caYears = 70/' internal/cluster/pki/ca.go
	sed -i 's/earlier(now.Add(lifetime), ca.cert.NotAfter)/ca.cert.NotAfter/' internal/cluster/pki/issue.go
	sed -i -E 's/maxInviteLifetime = .*/maxInviteLifetime = 71 * 365 * 24 * time.Hour/' balancer/cluster/admission.go
	go build -o bin/ ./cmd/onelease ./test/released/record
	unshare --net --mount --pid --fork "$here/${0##*/}" "$tree"
	exit
fi

tree=$1
PATH=$tree/bin:$PATH
umask 077
ip link set lo up
cd "$out"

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
	for _ in $(seq 120); do
		if "$@" >/dev/null 2>&1; then return; fi
		sleep 1
	done
	echo "timed out: $*"
	tail -n 20 "$tree"/*.log
	exit 1
}

mkdir network link config
TMPDIR=$tree run network record network
await test -e network/network.toml
run router onelease router --dir router --network network/network.toml --clients 127.0.0.1:7670
await onelease status --dir router
onelease status --dir router --json >router-status.json
record link

# Three sites in one process: the main one, and two with a directory in up/sites.
cat >"$tree/up.toml" <<-TOML
	dir = "$out/up"
	hops = 2
	service = [{ builtin = "echo" }]
	own-router = [{ name = "a", access = "$out/router/router.access" }]
	site = [{ name = "blog", service = [{ builtin = "echo" }] }, { name = "shop", service = [{ builtin = "echo" }] }]
TOML
run up onelease up --config "$tree/up.toml"
await onelease status --dir up
onelease status --dir up --json >up-status.json
stop up

# A machine, converted from a copy of that directory: state version 5, a backup with the CA, and
# an unused token for two more machines.
cp -a up machine
run machine onelease up --config "$tree/up.toml" --dir machine --cluster 127.0.0.1:7660 --name one
await onelease status --dir machine
await sh -c 'onelease cluster members --dir machine --json | grep -q "\"format\": 5"'
onelease cluster invite --dir machine --role node --uses 2 --for 600000h >node.token
onelease backup machine.backup --dir machine
stop machine router network

for role in balancer frontend backend sam up router; do
	onelease config example $role | sed -E 's/^#([a-z[])/\1/' >config/all-$role.toml
done
cat >config/up.toml <<-'TOML'
	dir = "state"
	cluster = "10.0.0.2:7660"
	listen = "0.0.0.0:7660"
	join = "token"
	name = "two"
	preset = "lan"
	hops = 2
	[[own-router]]
	name = "a"
	access = "router.access"
	[[service]]
	builtin = "echo"
TOML
onelease config check config/up.toml

find . -type s -delete
chmod -R u+rwX,go+rX .
