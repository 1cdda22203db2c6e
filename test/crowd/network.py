"""A private network of real i2pd routers, in which every host has a line that can be limited.

Everything runs in new network and PID namespaces, with network ID 99 and no route out, and ends with the process.
"""

from __future__ import annotations

import base64
import collections
import concurrent.futures
import ctypes
import fcntl
import hashlib
import itertools
import json
import os
import select
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
U = TypeVar("U")
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "onelease/routers"
I2PD = os.environ.get("I2PD", str(CACHE / "i2pd-2.59.0/i2pd"))
NOWHERE = "http://" + "a" * 52 + ".b32.i2p/"
CONF = f"""netid = 99
nat = false
ipv6 = false
log = file
loglevel = warn
share = 100
limits.transittunnels = 1000000
reseed.threshold = 0
reseed.urls = http://127.0.0.1:1/
reseed.yggurls = http://127.0.0.1:1/
addressbook.enabled = false
addressbook.defaulturl = {NOWHERE}
addressbook.subscriptions = {NOWHERE}
ssu2.enabled = false
http.enabled = false
httpproxy.enabled = false
socksproxy.enabled = false
sam.enabled = false
"""
HOPS, FLOODFILLS = 8, 4
MACHINE_DELAY = 0.015  # seconds, in one direction


def isolate() -> None:
    """Restarts the program in namespaces of its own, unless it runs there."""
    if os.getuid() != 0 or not os.access(I2PD, os.X_OK):
        sys.exit(f"needs root, and {I2PD} from make routers")
    if os.getpid() != 1:
        unshare = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*unshare, sys.executable, "-Bu", *sys.argv])
    for number in signal.SIGINT, signal.SIGTERM:  # process 1 would ignore them
        signal.signal(number, lambda *_: os._exit(1))

    # A short time slice gives no more CPU time, but keeps a busy machine from adding much delay at each hop.
    sched_setattr = {"x86_64": 314, "aarch64": 274}.get(os.uname().machine, -1)
    ctypes.CDLL(None).syscall(sched_setattr, 0, struct.pack("IIQiIQQQ", 48, 0, 0, os.nice(0), 0, 500_000, 0, 0), 0)
    sh("""ip link set lo up
        echo 1 >/proc/sys/net/ipv4/ip_forward
        for c in all default; do echo 0 >/proc/sys/net/ipv4/conf/$c/rp_filter; done""")


def sh(script: str, prefix: Sequence[str] = ()) -> str:
    return subprocess.run([*prefix, "sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def each(function: Callable[[T], U], items: Iterable[T]) -> list[U]:
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        return list(pool.map(function, items))


def wait_for(what: str, check: Callable[[], T | None], seconds: float = 120, pause: float = 0.5) -> T:
    end = time.time() + seconds
    while not (result := check()):
        if time.time() > end:
            raise TimeoutError(what)
        time.sleep(pause)
    return result


def cpu_ms(process: subprocess.Popen[bytes]) -> float:
    """Returns the user and system time of all threads of a process."""
    return 1000 * time.clock_gettime(~process.pid << 3 | 2)


def delay_line(name: str, table: int, seconds: float) -> None:
    """Makes a routing table whose packets pass a TUN device, which returns each after the delay."""
    tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tun, 0x400454CA, struct.pack("16sH", name.encode(), 0x1001))  # TUNSETIFF, IFF_TUN | IFF_NO_PI
    sh(f"""ip link set {name} mtu 9000 txqueuelen 20000 up
        ip route add default dev {name} table {table}
        ip rule add iif {name} table main priority 1""")
    if os.fork():
        os.close(tun)
        return
    os.setsid()
    line: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        select.select([tun], [], [], max(0, line[0][0] - time.monotonic()) if line else None)
        now = time.monotonic()
        try:
            while True:
                line.append((now + seconds, os.read(tun, 9100)))
        except BlockingIOError:
            pass
        while line and line[0][0] <= now + 0.001:
            os.write(tun, line.popleft()[1])


class Host:
    """A network namespace with a public address in a /16 of its own, an address in a VPN, and an i2pd."""

    def __init__(self, network: Network, name: str, settings: str, hidden: bool = True, tunnels: str = "") -> None:
        self.network, self.number = network, next(network.numbers)
        n = self.number
        self.name, self.dir, self.line = name, network.dir / name, f"line{n}"
        self.ip, self.vpn, self.port = f"45.{n}.0.2", f"10.9.{n}.2", 20000 + n
        self.edge_dir = self.dir / "i2pd"
        self.edge_dir.mkdir(parents=True)
        self.processes = [holder := subprocess.Popen(["unshare", "--net", "--mount", "sleep", "infinity"])]
        wait_for("a namespace", lambda: Path(f"/proc/{holder.pid}/comm").read_text() == "sleep\n", pause=0.05)
        self.enter = ["nsenter", "-t", str(holder.pid), "-n", "-m"]
        gateway = f"45.{n}.0.1"
        # eth0 - lan - bridge - line - wan: the queue of a limited line is outside the host, as in a modem.
        sh(f"""ip -b - <<E
            link add bridge{n} up arp off type bridge
            link add lan{n} up master bridge{n} type veth peer name eth0 netns {holder.pid}
            link add {self.line} up master bridge{n} type veth peer name wan{n}
            link set wan{n} up
            address add {gateway}/24 dev wan{n}
            route add {self.vpn} dev wan{n}\nE""")
        self.sh(f"""ip -b - <<E
            link set lo up
            address add {self.ip}/24 dev eth0
            address add {self.vpn} dev eth0
            link set eth0 up
            route add default via {gateway} congctl cubic
            route add 10.9.0.0/16 via {gateway} src {self.vpn}\nE""")
        self.sh("mount -n -t tmpfs none /run; mount -n -t tmpfs none /dev/shm; mkdir /run/onelease")
        self.sh("""nft 'table ip t {
            counter sent {}
            chain o { type filter hook output priority 0; oif eth0 counter name sent; }
        }'""")

        paths = f"logfile = {self.edge_dir}/log\ntunnelsdir = {self.edge_dir}/none\n"
        (self.edge_dir / "i2pd.conf").write_text(f"{CONF}host = {self.ip}\nport = {self.port}\n{paths}{settings}")
        (self.edge_dir / "tunnels.conf").write_text(tunnels)
        self.start_i2pd()
        self.i2pd.kill()
        self.i2pd.wait()
        self.add_capability("H" if hidden else "R")

    def sh(self, script: str) -> str:
        return sh(script, self.enter)

    def spawn(self, command: Sequence[object], log: str) -> subprocess.Popen[bytes]:
        with open(self.dir / log, "ab") as out:
            env = {**os.environ, "RUNTIME_DIRECTORY": "/run/onelease"}
            # Linux divides the CPU among sessions. In a single one, all hosts of a busy computer would stall together.
            words = [*self.enter, *map(str, command)]
            self.processes.append(subprocess.Popen(words, stdout=out, stderr=out, env=env, start_new_session=True))
        return self.processes[-1]

    def start_i2pd(self) -> None:
        d = self.edge_dir
        for info in self.network.infos:
            name = base64.b64encode(hashlib.sha256(info[:391]).digest(), b"-~").decode()
            (d / f"netDb/r{name[0]}").mkdir(parents=True, exist_ok=True)
            (d / f"netDb/r{name[0]}/routerInfo-{name}.dat").write_bytes(info)
        self.i2pd = self.spawn(
            [I2PD, "--datadir", d, "--conf", d / "i2pd.conf", "--tunconf", d / "tunnels.conf"], "i2pd.out"
        )
        wait_for(self.name, lambda: self.sh(f"ss -Hltn sport = {self.port}"))
        time.sleep(1)

    def add_capability(self, letter: str) -> None:
        """R marks a hop as reachable. Nobody selects a router with H as a hop."""
        d = self.edge_dir
        body = bytearray((d / "router.info").read_bytes()[:-64])
        at = body.rindex(b"\x04caps=")
        body.insert(at + 7 + body[at + 6], ord(letter))
        body[at + 6] += 1
        body[at - 2 : at] = struct.pack(">H", len(body) - at)
        (d / "body").write_bytes(body)
        pkcs8_prefix = bytes.fromhex("302e020100300506032b657004220420")
        (d / "key").write_bytes(pkcs8_prefix + (d / "router.keys").read_bytes()[-32:])
        sh(f"""cd {d}
            openssl pkeyutl -sign -rawin -keyform DER -inkey key -in body -out signature
            cat body signature >router.info""")

    def limit(self, kilobytes: int) -> None:
        """Limits what the host sends per second."""
        sh(f"tc qdisc replace dev {self.line} root tbf rate {kilobytes * 8}kbit burst 8k latency 300ms")

    def add_private_link(self) -> None:
        """Gives the VPN a connection of its own, so that the line carries only the traffic of i2pd."""
        n = self.number
        sh(f"""ip -b - <<E
            link add private{n} up type veth peer name eth1 netns {self.processes[0].pid}
            address add 10.10.{n}.1/24 dev private{n}
            route replace {self.vpn} dev private{n}\nE""")
        self.sh(f"""ip -b - <<E
            address add 10.10.{n}.2/24 dev eth1
            link set eth1 up
            route replace 10.9.0.0/16 via 10.10.{n}.1 src {self.vpn}\nE""")

    def sent(self) -> float:
        """Returns the bytes that the host has sent on its line, with their headers."""
        listed = json.loads(self.sh("nft -j list counters"))["nftables"]
        return float(sum(entry["counter"]["bytes"] for entry in listed if "counter" in entry))

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


class Network:
    """The hops, and the delay between the machines of a site."""

    def __init__(self, directory: Path) -> None:
        self.dir = directory
        self.numbers = itertools.count(1)
        self.infos: list[bytes] = []
        delay_line("vpn", 2, MACHINE_DELAY)
        sh("ip rule add to 10.9.0.0/16 table 2 priority 2")

        def new_hop(n: int) -> Host:
            return Host(self, f"hop{n}", "bandwidth = X\n" + "floodfill = true\n" * (n < FLOODFILLS), hidden=False)

        self.hops = each(new_hop, range(HOPS))
        self.infos = [(hop.edge_dir / "router.info").read_bytes() for hop in self.hops]
        # Two routers that dial each other at the same moment can get a connection that works in one direction only.
        for hop in self.hops:
            hop.start_i2pd()
