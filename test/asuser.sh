#!/usr/bin/env bash
# Usage: asuser.sh [--strict] [--with PROGRAM]... COMMAND...
#
# Runs a command as an ordinary developer would: without root, with a group of the user's own and the umask 002, and in
# a copy of the current directory below the home directory. Each PROGRAM is copied into the user's PATH.
#
# With --strict, the machine is less convenient: the umask is 077, TMPDIR has 80 characters, and the only network is
# the loopback interface without IPv6.
#
# It needs root. The user exists only in a mount namespace. It sees the caller's Go caches, but cannot change them,
# and downloads nothing.
set -euo pipefail
case ${1:-} in
--inside) shift ;;
--strict) exec unshare --mount --net "$0" --inside "$@" ;;
*) exec unshare --mount "$0" --inside "$@" ;;
esac

strict=false
if [ "$1" = --strict ]; then
	strict=true
	shift
	ip link set lo up
	if [ -d /proc/sys/net/ipv6 ]; then echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6; fi
fi

user=developer id=61000
home=/home/$user

# The home directory is assembled elsewhere, since /home may hold what it needs.
top=$(mktemp -d)
mount -t tmpfs -o mode=755 tmpfs "$top"
mkdir -p "$top/$user"/{bin,onelease,sdk,go/pkg/mod,.cache/go-build} "$top"/.cache/{upper,work}

while [ "$1" = --with ]; do
	install "$2" "$top/$user/bin"
	shift 2
done
tar --create --exclude=./bin --exclude=./dist . | tar --extract --directory "$top/$user/onelease"
chmod -R g+w "$top/$user/onelease"
chown -R $id:$id "$top/$user"
chmod 750 "$top/$user"

cache=$top/$user/.cache/go-build
mount --bind -o ro "$(go env GOROOT)" "$top/$user/sdk"
mount --bind -o ro "$(go env GOMODCACHE)" "$top/$user/go/pkg/mod"
mount -t overlay -o "lowerdir=$(go env GOCACHE),upperdir=$top/.cache/upper,workdir=$top/.cache/work" overlay "$cache"
find "$cache" -maxdepth 1 -exec chown $id:$id {} +

{ cat /etc/passwd && echo "$user:x:$id:$id::$home:/bin/bash"; } >"$top/.passwd"
{ cat /etc/group && echo "$user:x:$id:"; } >"$top/.group"
chmod 644 "$top/.passwd" "$top/.group"
mount --bind "$top/.passwd" /etc/passwd
mount --bind "$top/.group" /etc/group
mount --move "$top" /home
rmdir "$top"

cd $home/onelease
umask 002
unset TMPDIR GOROOT GOPATH GOCACHE GOMODCACHE GOENV XDG_CACHE_HOME XDG_CONFIG_HOME XDG_RUNTIME_DIR
export HOME=$home USER=$user LOGNAME=$user GOPROXY=off PATH=$home/bin:$home/sdk/bin:/usr/local/bin:/usr/bin:/bin
command=(setpriv --reuid "$id" --regid "$id" --clear-groups --pdeathsig keep "$@")
if ! $strict; then exec "${command[@]}"; fi

umask 077
chmod -R go= .
TMPDIR=$(mktemp -d "/tmp/$(printf 'X%.0s' {1..75})")
export TMPDIR
trap 'rm -rf "$TMPDIR"' EXIT
chown $id:$id "$TMPDIR"
"${command[@]}"
