#!/bin/bash
# Records release 0.3 in testdata/0.3, using that commit's own code on a private network.
# Needs root, for namespaces. For a later release, copy this script; do not overwrite the data.
set -euo pipefail
release=0.3
here=$(cd "$(dirname "$0")" && pwd)
commit=$("$here/releases/commit.sh" $release)
out=$here/testdata/$release

if [ $# -eq 0 ]; then
	tree=$(mktemp -d)
	trap 'rm -rf "$tree"' EXIT
	git -C "$here/../.." archive "$commit" | tar -x -C "$tree"
	cd "$tree"
	rm -rf "$out" && mkdir "$out"

	# Names, except those that earlier releases list already. Types of internal packages are
	# listed under their public name, or else their current path.
	go test -vet=off ./test/released -run '^TestAPI$' -record
	go test -vet=off ./cmd/onelease -run '^TestReleasedNames$' -record-released
	sed -i -E 's#internal/(site|addressbook)\.#onelease.#g; s#internal/pki\.#internal/cluster/pki.#g
		s#internal/(noise|leaseplan|routerenv)\.#internal/protocol/\1.#g
		s#internal/(fleet|driver|dispatch)\.#internal/ownrouter/\1.#g; \#^i2p/router/internal/#d' test/released/api.txt
	for list in api.txt commands.txt; do
		grep -vxFf "$here/testdata/0.1/$list" -f "$here/testdata/0.2/$list" "test/released/$list" >"$out/$list"
	done

	# The only change to the program: certificates last 70 years, or the tests would expire.
	sed -i 's/caYears = 10/caYears = 70/' internal/pki/ca.go
	sed -i 's/earlier(now.Add(life), ca.cert.NotAfter)/ca.cert.NotAfter/' internal/pki/issue.go
	go build -o bin/ ./cmd/onelease ./test/released/record
	unshare --net --mount --pid --fork "$here/${0##*/}" "$tree"
	exit
fi

tree=$1
PATH=$tree/bin:$PATH
umask 077
ip link set lo up
echo '127.0.0.1 localhost b1' >"$tree/hosts"
mount --bind "$tree/hosts" /etc/hosts
install -m 600 "$here/testdata/0.1/keys/site.dat" "$here/testdata/0.1/cluster/identity" "$tree"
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
# start_cluster DIR starts a cluster with the balancer DIR/b1.
start_cluster() {
	onelease cluster init --dir "$1/b1" --name b1 --address b1:7660 --keys "$tree/site.dat" --identity-file "$tree/identity"
	run b1 onelease balancer --dir "$1/b1" --identity-file "$tree/identity"
	await onelease cluster policy set --own-life 80s --dir "$1/b1"
}
# join DIR ROLE NAME FLAG... creates the directory DIR/NAME of a node.
join() {
	onelease cluster invite --role "$2" --name "$3" --dir "$1/b1" "${@:4}" | onelease cluster join --dir "$1/$3"
}

mkdir network sessions link cluster-v3 cluster-v4 config
TMPDIR=$tree run network record network
await test -e network/network.toml
run router onelease router --dir router --network network/network.toml --clients 127.0.0.1:7670
await onelease status --dir router
onelease status --dir router --json >router-status.json
record link
record sessions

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

# State version 3, on an Onelease router.
start_cluster cluster-v3
onelease cluster policy set --leases 4 --dir cluster-v3/b1
for name in one two; do
	join cluster-v3 backend $name
	run $name onelease backend --dir cluster-v3/$name --router a=router/router.access --builtin echo
	await onelease status --dir cluster-v3/$name
done
onelease cluster backup cluster-v3/state.backup --dir cluster-v3/b1
stop two one b1

# State version 4, on a stock router. Balancer and frontend have a directory "destinations".
run simnet onelease simnet --i2cp 127.0.0.1:7654
start_cluster cluster-v4
onelease cluster destination add shop --new-keys cluster-v4/shop.dat --dir cluster-v4/b1
onelease cluster policy set --destination shop --own-life 70s --dir cluster-v4/b1
join cluster-v4 frontend f1
join cluster-v4 backend web --destination shop
run f1 onelease frontend --dir cluster-v4/f1 --router 127.0.0.1:7654 --member --publisher --sam 127.0.0.1:7671
run web onelease backend --dir cluster-v4/web --frontend f1=127.0.0.1:7671 --builtin echo
await onelease status --dir cluster-v4/web
await sh -c 'ls cluster-v4/f1/destinations/*/fence.json'
onelease cluster backup cluster-v4/state.backup --dir cluster-v4/b1
stop web f1 b1 simnet router network

for role in balancer frontend backend sam up router; do
	onelease config example $role | sed -E 's/^#([a-z[])/\1/' >config/all-$role.toml
done
cat >config/up.toml <<-'TOML'
	dir = "state"
	inbound-quantity = 4
	max-streams = 1000
	[[router]]
	name = "a"
	address = "127.0.0.1:7654"
	[[site]]
	name = "blog"
	keys = "blog.dat"
	outbound-length = 2
	[[site.service]]
	builtin = "proxy"
	[site.service.settings]
	target = "https://127.0.0.1:8443"
	port = 80
	default-port = true
	spoof-host = "blog.i2p"
	tls-insecure = true
	max-per-remote = -1
	streams-per-minute = 30
	block = ["aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.b32.i2p"]
TOML
onelease config check config/up.toml

find . -type s -delete
chmod -R u+rwX,go+rX .
