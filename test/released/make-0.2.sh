#!/bin/bash
# Records release 0.2 in testdata/0.2, using that commit's own code on a private network.
# Needs root, for namespaces. For a later release, copy this script; do not overwrite the data.
set -euo pipefail
release=0.2
here=$(cd "$(dirname "$0")" && pwd)
commit=$("$here/releases/commit.sh" $release)
out=$here/testdata/$release

if [ $# -eq 0 ]; then
	tree=$(mktemp -d)
	trap 'rm -rf "$tree"' EXIT
	git -C "$here/../.." archive "$commit" | tar -x -C "$tree"
	cp -r "$here/record" "$here/linkscript" "$tree/test/released"
	cd "$tree"
	rm -rf "$out" && mkdir "$out"

	# Names, except those that the previous release lists already. The commit's own list of JSON
	# types lacks the router's status.
	cat >cmd/onelease/routerstatus_test.go <<-'GO'
		package main

		import "github.com/onelease/onelease/internal/routerd"

		func init() { printed["/status.json of a router"] = routerd.Status{} }
	GO
	go test -vet=off ./test/released -run '^TestAPI$' -record
	go test -vet=off ./cmd/onelease -run '^TestReleasedNames$' -record-released
	for list in api.txt commands.txt; do
		grep -vxFf "$here/testdata/0.1/$list" "test/released/$list" >"$out/$list"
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

# run NAME COMMAND... starts a command in the background.
pids=()
run() {
	"${@:2}" >"$tree/$1.log" 2>&1 &
	pids=("$!" "${pids[@]}")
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

mkdir network sessions link cluster config
TMPDIR=$tree run network record network
await test -e network/network.toml
run router onelease router --dir router --network network/network.toml --clients 127.0.0.1:7670
await onelease status --dir router
onelease status --dir router --json >router-status.json
record link
record sessions

run up onelease up --dir up --router a=router/router.access --hops 2 --echo
await grep -q "the site is served" "$tree/up.log"

onelease cluster init --dir cluster/b1 --name b1 --address b1:7660 --keys "$tree/site.dat" --identity-file "$tree/identity"
run b1 onelease balancer --dir cluster/b1 --identity-file "$tree/identity"
await onelease cluster policy set --own-life 80s --dir cluster/b1
for name in one two; do
	onelease cluster invite --role backend --name $name --dir cluster/b1 | onelease cluster join --dir cluster/$name
	run $name onelease backend --dir cluster/$name --router a=router/router.access --builtin echo
	await onelease status --dir cluster/$name
done
sleep 10 # for the owner's first LeaseSet

for role in balancer frontend backend sam up router; do
	onelease config example $role | sed -E 's/^#([a-z[])/\1/' >config/all-$role.toml
done
printf 'dir = "r"\nnetwork = "../network/network.toml"\naddress = ["127.0.0.1:23456"]\nshare = -1\n' >config/router.toml
own=$'[[own-router]]\nname = "a"\naccess = "router.access"'
echo "$own" >config/sam.toml
printf 'dir = "d"\n%s\n[[service]]\nbuiltin = "echo"\n' "$own" | tee config/up.toml >config/backend.toml
onelease config check config/{router,sam,up,backend}.toml

for pid in "${pids[@]}"; do
	kill "$pid"
	wait "$pid"
done
find . -type s -delete
chmod -R u+rwX,go+rX .
