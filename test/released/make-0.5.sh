#!/bin/bash
# Records release 0.5 in testdata/0.5, using that commit's own code on a private network.
# Needs root, for namespaces. For a later release, copy this script; do not overwrite the data.
set -euo pipefail
release=0.5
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
		grep -vxFf "$here/testdata/0.1/$list" -f "$here/testdata/0.2/$list" -f "$here/testdata/0.3/$list" -f "$here/testdata/0.4/$list" \
			"test/released/$list" >"$out/$list"
	done

	# The only change to the program: certificates and tokens last 70 years, or the tests would expire.
	sed -i 's/caYears = 10/caYears = 70/' internal/cluster/pki/ca.go
	sed -i 's/earlier(now.Add(lifetime), ca.cert.NotAfter)/ca.cert.NotAfter/' internal/cluster/pki/issue.go
	sed -i -E 's/maxInviteLifetime = .*/maxInviteLifetime = 71 * 365 * 24 * time.Hour/' balancer/cluster/admission.go
	sed -i -E 's/\binviteLifetime += time.Hour/inviteLifetime = 600000 * time.Hour/' balancer/cluster/admission.go
	cp "$here/testdata/record-setup.go.txt" internal/app/setup/record_test.go
	sed -i 's/root: t.TempDir()/root: os.Getenv("ROOT")/' internal/app/setup/setup_linux_test.go
	go test -vet=off -c -o bin/setup.test ./internal/app/setup
	go build -o bin/ ./cmd/onelease ./test/released/record
	unshare --net --mount --pid --fork "$here/${0##*/}" "$tree"
	exit
fi

tree=$1
PATH=$tree/bin:$PATH
umask 077
ip link set lo up
# The status files name the directory, so it gets a path that is the same everywhere.
mount --bind "$out" /mnt
out=/mnt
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

# has_format DIR VERSION reports whether a cluster writes that state version.
has_format() { onelease cluster members --dir "$1" --json | grep -q "\"format\": $2"; }
# block DIR SITE blocks one visitor for good, and one for ten years.
block() {
	onelease block ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq.b32.i2p --dir "$1" --site "$2"
	onelease block aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaq.b32.i2p --dir "$1" --site "$2" --for 87600h
}
# admit DIR leaves the site shop with the clients alice and carol.
admit() {
	for name in alice bob carol; do onelease client add $name --dir "$1" --site shop >/dev/null; done
	onelease client revoke bob --dir "$1" --site shop
}

# A machine, converted from a copy of that directory: state version 6, with blocks.
cp -a up machine-v6
run machine onelease up --config "$tree/up.toml" --dir machine-v6 --cluster 127.0.0.1:7660 --name one
await onelease status --dir machine-v6
block machine-v6 blog
await has_format machine-v6 6
onelease backup machine-v6.backup --dir machine-v6
stop machine

# That machine after its site shop has become private: state version 7.
sed 's/name = "shop",/& private = "psk",/' "$tree/up.toml" >"$tree/private.toml"
cp -a machine-v6 machine-v7
run machine onelease up --config "$tree/private.toml" --dir machine-v7 --cluster 127.0.0.1:7660
await onelease status --dir machine-v7
admit machine-v7
await has_format machine-v7 7
onelease backup machine-v7.backup --dir machine-v7
stop machine

# The same protections without a cluster.
cp -a up private
run private onelease up --config "$tree/private.toml" --dir private
await onelease status --dir private
block private blog
admit private
onelease backup private.backup --dir private
stop private

# A machine after "setup --cluster", and its invitation. Its unit runs on a router without an edge.
mkdir setup
ROOT=$out/setup setup.test -test.run '^TestRecordSetup$'
sed "s|^edge = .*|access = \"$out/router/router.access\"|" setup/etc/onelease/up-site.toml >"$tree/unit.toml"
run unit onelease up --config "$tree/unit.toml"
await onelease client revoke bob --dir setup/var/lib/onelease/site --site wiki
ROOT=$out/setup setup.test -test.run '^TestRecordInvitation$'
stop unit router network
find setup -type l -printf '/%P %l\n' -delete >setup-links.txt # a Go module cannot have links
rm -r setup/run
grep -rlF "$out/setup" setup/etc setup-links.txt invitation | xargs sed -i "s|$out/setup||g"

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
	private = "x25519"
	one-at-a-time = ["one", "two"]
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
