#!/usr/bin/env bash
# Grows one site into a cluster of three machines with the four commands of docs/cluster.md, and
# then kills each machine in turn. Every machine is an "onelease up" process on the loopback. Each
# embeds an Onelease router that joins a private network, where a real machine would name its i2pd.
#
#	examples/ha-cluster/run.sh
#
# ONELEASE names the program, which is otherwise built. PORT is the first of the four ports that the
# script may use. KEEP=1 leaves the cluster running until Ctrl-C. The script leaves nothing behind.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
port=${PORT:-17650}
dir=$(mktemp -d "${TMPDIR:-/tmp}/onelease-ha-XXXXXX")
declare -A pid # running processes by name

say() { printf '\n== %s\n' "$*"; }

fail() {
	echo "ha-cluster: $*" >&2
	for log in "$dir"/*.log; do
		echo "--- the end of $(basename "$log")" >&2
		tail -n 15 "$log" >&2
	done
	exit 1
}

# start NAME ARGUMENTS...: runs onelease in the background, with its output in a log file.
start() {
	"$onelease" "${@:2}" >>"$dir/$1.log" 2>&1 &
	pid[$1]=$!
}

# stop NAME SIGNAL: signals a process, and waits for it to exit.
stop() {
	kill "-$2" "${pid[$1]}" 2>/dev/null || true
	wait "${pid[$1]}" 2>/dev/null || true
	unset "pid[$1]"
}

cleanup() {
	for name in "${!pid[@]}"; do stop "$name" TERM; done
	rm -rf "$dir"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

# await TEXT COMMAND...: repeats the command until its output contains the text, for up to two minutes.
await() {
	local deadline=$((SECONDS + 120))
	until [[ $("${@:2}" 2>&1) == *"$1"* ]]; do
		[ "$SECONDS" -lt "$deadline" ] || fail "\"$1\" did not appear within two minutes: $("${@:2}" 2>&1)"
		sleep 0.2
	done
}

status() { "$onelease" status --dir "$dir/site-$1"; }
fetch() { curl --silent --show-error --fail --max-time 20 --proxy "http://$proxy" "http://$b32/"; }

# visit fetches the site, and prints how long that took.
visit() {
	local began=${EPOCHREALTIME/[.,]/}
	await 'still here' fetch
	echo "the site was fetched in $(((${EPOCHREALTIME/[.,]/} - began) / 1000)) ms"
}

# up N FLAGS...: starts machine N. Only its directory differs from the others'.
up() {
	start "machine-$1" up --dir "$dir/site-$1" --router own --network "$dir/network.toml" --site "$dir/www" --drain-limit 5s "${@:2}"
}

if [ -n "${ONELEASE:-}" ]; then
	onelease=$ONELEASE
else
	say "building onelease"
	onelease=$dir/onelease
	(cd "$here/../.." && go build -o "$onelease" ./cmd/onelease)
fi

say "a private network"
proxy=127.0.0.1:$port
start simnet simnet --network "$dir/network.toml" --http-proxy "$proxy"
await "network runs" cat "$dir/simnet.log"

say "a site on one machine"
mkdir "$dir/www"
echo '<h1>still here</h1>' >"$dir/www/index.html"
up 1
await "up is ready" status 1
b32=$(grep -oE -m 1 '[a-z2-7]{52}\.b32\.i2p' "$dir/machine-1.log")
echo "$b32"
stop machine-1 TERM

say "the four commands"
up 1 --cluster "127.0.0.1:$((port + 1))"
await "up is ready" status 1
(umask 077 && "$onelease" cluster invite --dir "$dir/site-1" --uses 2 >"$dir/token")
up 2 --cluster "127.0.0.1:$((port + 2))" --join "$dir/token"
up 3 --cluster "127.0.0.1:$((port + 3))" --join "$dir/token"
await "1 more failure" status 1
status 1 || true
visit

for n in 1 2 3; do
	say "kill -9 of machine $n"
	stop "machine-$n" KILL
	visit
	up "$n" --cluster "127.0.0.1:$((port + n))"
	await "1 more failure" status "$n"
done

if [ -n "${KEEP:-}" ]; then
	echo "running until Ctrl-C: curl -x http://$proxy http://$b32/"
	wait
fi
say "done"
