#!/bin/sh
# Unpacks Debian's NetworkManager and D-Bus below the user's cache directory (onelease/network-manager), for
# the tests of the link address. It installs nothing, since NetworkManager would take over the machine's network.
set -eu
cache=${XDG_CACHE_HOME:-$HOME/.cache}/onelease
[ ! -d "$cache/network-manager" ] || exit 0
mkdir -p "$cache"
work=$(mktemp -d "$cache/.new-XXXXXX")
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/archives/partial" "$work/root"

apt-cache show network-manager >/dev/null 2>&1 || apt-get update -qq
# This fetches the libraries that the machine lacks, too.
apt-get -qq -o Debug::NoLocking=1 -o APT::Sandbox::User="$(id -un)" -o Dir::Cache="$work" \
	install -y --no-install-recommends --download-only --reinstall network-manager dbus-daemon libdbus-1-3 >/dev/null
for package in "$work"/archives/*.deb; do
	dpkg-deb -x "$package" "$work/root"
done
mv "$work/root" "$cache/network-manager"
