#!/bin/bash
# Makes testdata/0.1 again: the directory of each role of the released commit, written by that
# commit's own program on an embedded network. All keys, passphrases and certificates in it
# are for tests and open nothing else. A released format stays released: run this for a new
# folder beside the old one, not over it.
#
# It needs root, for a network and host names of its own.
set -euo pipefail
release=0.1
here=$(cd "$(dirname "$0")" && pwd)
commit=$("$here/releases/commit.sh" $release)

if [ $# -eq 0 ]; then
	tree=$(mktemp -d)
	trap 'git -C "$here" worktree remove --force "$tree"' EXIT
	git -C "$here" worktree add --quiet --detach "$tree" "$commit"
	# Certificates that end after a year would end the tests: these last as long as their CA.
	sed -i 's/caYears = 10/caYears = 70/' "$tree/internal/pki/ca.go"
	sed -i 's/earlier(now.Add(life), ca.cert.NotAfter)/ca.cert.NotAfter/' "$tree/internal/pki/issue.go"
	mkdir "$tree/cmd/register"
	cat >"$tree/cmd/register/main.go" <<-'GO'
		// Command register adds a program to a catalog without asking it what it is.
		package main

		import (
			"log"
			"os"

			"github.com/onelease/onelease/backend/plugin/catalog"
		)

		func main() {
			c, err := catalog.Create(os.Args[1])
			if err == nil {
				_, err = c.Add(catalog.Entry{
					Name: "counter", Version: "1.2", Settings: "counter.toml", Limits: catalog.Limits{MemoryMiB: 256, Streams: 100},
				}, os.Args[2])
			}
			if err != nil {
				log.Fatal(err)
			}
		}
	GO
	(cd "$tree" && go build -o bin/ ./cmd/onelease ./cmd/register)
	unshare --net --mount --pid --fork "$0" "$tree/bin" "$here/testdata/$release"
	exit
fi

PATH=$1:$PATH
out=$2
umask 077
ip link set lo up
hosts=$(mktemp)
printf '127.0.0.1 localhost\n127.0.0.1 b1\n127.0.0.2 b2\n127.0.0.3 b3\n' >"$hosts"
mount --bind "$hosts" /etc/hosts
cd "$out" && rm -rf ./*/ # the lists of names stay

# run NAME COMMAND... runs it until stop NAME.
declare -A pids
logs=$(mktemp -d)
run() {
	local name=$1
	shift
	"$@" >"$logs/$name" 2>&1 &
	pids[$name]=$!
}
stop() {
	for name in "$@"; do
		kill "${pids[$name]}" && wait "${pids[$name]}" || { cat "$logs/$name"; exit 1; }
	done
}
# await COMMAND... tries it until it succeeds.
await() {
	for _ in $(seq 300); do
		if "$@" >/dev/null 2>&1; then return; fi
		sleep 0.2
	done
	echo "not within a minute: $*"
	tail -n 20 "$logs"/*
	exit 1
}

run simnet onelease simnet --i2cp 127.0.0.1:7654 --i2cp 127.0.0.1:7664

# Keys in all forms.
mkdir keys
onelease key generate keys/site.dat
onelease key export keys/site.dat --output keys/site.b64
onelease key offline keys/site.dat keys/offline.dat --for 3650d

# One balancer, a frontend and a backend in one process.
run up onelease up --dir up --router a=127.0.0.1:7654,member --router b=127.0.0.1:7664,publisher --echo
await grep -q "the site is served" "$logs/up"
stop up

# The same with a path that begins with ~, which this version takes for a folder of that name.
mkdir tilde
cat >tilde/up.toml <<-'TOML'
	dir = "~/site-1"
	[[router]]
	name = "a"
	address = "127.0.0.1:7654"
	[[service]]
	builtin = "echo"
TOML
run tilde onelease up --config tilde/up.toml
await grep -q "the site is served" "$logs/tilde"
stop tilde

# A balancer alone. Its passphrase begins with a byte-order mark, as Windows' Notepad saves it.
mkdir alone
printf '\xef\xbb\xbfcorrect horse\r\n' >alone/passphrase
onelease cluster init --dir alone/b1 --name b1 --address b1:7660 --keys keys/site.dat --passphrase-file alone/passphrase
run alone onelease balancer --dir alone/b1 --passphrase-file alone/passphrase
await onelease cluster policy set --own-life 80s --dir alone/b1
stop alone

# A cluster of three with a node of each kind.
mkdir cluster
echo AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU >cluster/identity
balancer() { run "$1" onelease balancer --dir "cluster/$1" --identity-file cluster/identity; }
join() { # role, name, directory, flags
	onelease cluster invite --role "$1" --name "$2" --dir cluster/b1 | onelease cluster join --dir "cluster/$3" "${@:4}"
}
onelease cluster init --dir cluster/b1 --name b1 --address b1:7660 --keys keys/site.dat --identity-file cluster/identity
balancer b1
await onelease cluster policy set --own-life 80s --dir cluster/b1
for b in b2 b3; do
	join balancer $b $b --address $b:7660
	balancer $b
	await sh -c "onelease cluster members --dir cluster/b1 | grep -q '$b .* yes'"
done
join frontend f1 frontend-f1
join frontend f2 frontend-f2
join backend web backend-web
join guest sam-1 guest-sam-1
join operator alice operator-alice
run f1 onelease frontend --dir cluster/frontend-f1 --router 127.0.0.1:7654 --sam 127.0.0.1:7670
run f2 onelease frontend --dir cluster/frontend-f2 --router 127.0.0.1:7664 --publisher
run web onelease backend --dir cluster/backend-web --frontend f1=127.0.0.1:7670 --builtin site --set 'site.root="/"'
await onelease cluster status --check --dir cluster/b1
onelease cluster backup cluster/state.backup --dir cluster/operator-alice
onelease cluster restore cluster/state.backup --dir cluster/operator-alice
await onelease cluster status --check --dir cluster/b1
stop web f1 f2 b3 b2 b1

# The users of a SAM bridge, and registered plugins.
mkdir sam
for user in alice bob; do
	echo "password of $user" | onelease sam user add $user --users sam/users
done
printf '#!/bin/sh\necho a plugin\n' >counter && chmod 755 counter
mkdir plugins
echo 'file = "/var/lib/counter"' >plugins/counter.toml
register plugins counter
rm counter

# Files of settings: with all keys that there are, and as people write them.
mkdir config
for role in balancer frontend backend sam up; do
	onelease config example $role | sed -E 's/^#([a-z[])/\1/' >config/all-$role.toml
done
cat >config/balancer.toml <<-'TOML'
	dir = "b1"
	listen = "127.0.0.1:7660"
	preset = "wan"
	passphrase-file = "passphrase"
	admin = "unix:b1.sock"
TOML
cat >config/frontend.toml <<-'TOML'
	dir = "frontend-f1"
	balancers = ["b1:7660", "b2:7660"]
	router = "127.0.0.1:7654"
	member = true
	sam = ["127.0.0.1:7670"]
	guests = "10.0.0.5:7671"
	guests-of = ["sam-1"]
TOML
cat >config/backend.toml <<-'TOML'
	dir = "backend-web"
	drain-limit = "1m30s"
	plugins = "plugins"
	[[frontend]]
	name = "f1"
	address = "127.0.0.1:7670"
	[[service]]
	plugin = "counter"
	settings = { file = "/srv/counter" }
	[[service]]
	name = "files"
	builtin = "site"
	settings = { root = "/" }
TOML
cat >config/sam.toml <<-'TOML'
	listen = ["127.0.0.1:7656"]
	udp = "none"
	users = "users"
	auth = true
	[[router]]
	name = "a"
	address = "127.0.0.1:7654"
	roles = ["member"]
	[[router]]
	name = "b"
	address = "127.0.0.1:7664"
	roles = ["publisher"]
	dont-publish = "auto"
TOML
cat >config/up.toml <<-'TOML'
	dir = "site-1"
	keys = "site.dat"
	tunnels = 2
	hops = 2
	[[router]]
	name = "a"
	address = "127.0.0.1:7654"
	[[service]]
	builtin = "proxy"
	settings = { target = "http://127.0.0.1:8080" }
TOML
onelease config check config/{balancer,frontend,backend,sam,up}.toml

stop simnet
find . -type s -delete
chmod -R u+rwX,go+rX .
