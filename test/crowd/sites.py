"""The sites of the benchmark: a server tunnel, classic multihoming, one machine, or a cluster."""

from __future__ import annotations

import base64
import dataclasses
import hashlib
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

from network import Host, Network, cpu_ms, each, wait_for

# GET /N returns N bytes that do not compress.
WEB = """
import asyncio, os
DATA = os.urandom(1 << 22)
async def serve(reader, writer):
    try:
        while True:
            head = await reader.readuntil(b"\\r\\n\\r\\n")
            size = int(head.split()[1][1:] or 0)
            writer.write(b"HTTP/1.1 200 OK\\r\\nContent-Type: application/octet-stream\\r\\n"
                         b"Content-Length: %d\\r\\n\\r\\n" % size + DATA[:size])
            await writer.drain()
            if b"connection: close" in head.lower():
                break
    except (OSError, ValueError, asyncio.IncompleteReadError):
        pass
    writer.close()
async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", 8080, backlog=2000)).serve_forever()
asyncio.run(main())
"""
SERVER_TUNNEL = "[site]\ntype = server\nhost = 127.0.0.1\nport = 8080\nkeys = site.dat\n"
UP = 'dir = "site"\nadmin = "127.0.0.1:7680"\n[[own-router]]\nname = "a"\nedge = "i2pd"\n'


@dataclasses.dataclass
class Usage:
    """CPU time in ms of all machines and their edges, and the bytes that each machine has sent."""

    cpu: float
    sent: list[float]

    def less(self, other: Usage, times: float = 1) -> Usage:
        return Usage(self.cpu - times * other.cpu, [a - times * b for a, b in zip(self.sent, other.sent, strict=True)])


@dataclasses.dataclass
class Layout:
    """How a site is built."""

    count: int  # of machines
    stock: bool  # each i2pd has a server tunnel with the same key file, and Onelease does not run
    bandwidth: str  # that setting of each i2pd
    private_link: bool  # the cluster's traffic does not pass the lines

    def name(self) -> str:
        if self.stock:
            return "server tunnel" if self.count == 1 else f"classic multihoming on {self.count}"
        return "one machine" if self.count == 1 else f"cluster of {self.count}"


class Site:
    """Machines with an i2pd and a web server each."""

    def __init__(self, network: Network, layout: Layout, program: str) -> None:
        self.name = layout.name()
        self.program = program
        self.onelease: list[subprocess.Popen[bytes]] = []

        def new_machine(i: int) -> Host:
            name = f"{'stock' if layout.stock else 'of'}{layout.count}-{i + 1}"
            m = Host(network, name, f"bandwidth = {layout.bandwidth}\n", tunnels=SERVER_TUNNEL * layout.stock)
            if layout.private_link:
                m.add_private_link()
            m.spawn([sys.executable, "-c", WEB], "web.log")
            return m

        self.machines = each(new_machine, range(layout.count))
        first = self.machines[0]
        if layout.stock:
            for m in self.machines[1:]:
                shutil.copy(first.edge_dir / "site.dat", m.edge_dir)
        each(Host.start_i2pd, self.machines)

        if layout.stock:
            digest = hashlib.sha256((first.edge_dir / "site.dat").read_bytes()[:391]).digest()
            self.address = base64.b32encode(digest).decode().lower().rstrip("=") + ".b32.i2p"
            return
        for m in self.machines:
            self.start(m)
        self.address = wait_for("the address", lambda: re.search(r"[a-z2-7]{52}\.b32\.i2p", self.log(first)))[0]
        wait_for("the site", lambda: all("the site is served" in self.log(m) for m in self.machines), 180)

    def start(self, m: Host) -> None:
        first = self.machines[0]
        command: list[object] = [self.program, "up", "--config", m.dir / "up.toml", "--proxy", "http://127.0.0.1:8080"]
        if len(self.machines) > 1:
            command += ["--cluster", f"{m.vpn}:7660", "--name", m.name]
        if m is not first:
            token = m.dir / "token"
            token.touch(0o600)
            token.write_text(wait_for("a token", lambda: self.command(first, "cluster", "invite", "--role", "node")))
            command += ["--join", token]
        (m.dir / "up.toml").write_text(UP)
        self.onelease.append(m.spawn(command, "log"))

    def log(self, m: Host) -> str:
        return (m.dir / "log").read_text() if self.onelease else ""

    def command(self, m: Host, *words: str) -> str:
        command = [*m.enter, self.program, *words, "--dir", str(m.dir / "site")]
        return subprocess.run(command, capture_output=True, text=True).stdout

    def reports_overload(self) -> bool:
        return bool(self.onelease) and any("is overloaded" in self.command(m, "status") for m in self.machines)

    def limit_cpu(self, percent: float) -> None:
        """Stops each process for a part of every 100 ms, like a cgroup's quota, until it exits."""

        def throttle(process: subprocess.Popen[bytes]) -> None:
            while process.poll() is None:
                process.send_signal(signal.SIGCONT)
                time.sleep(percent / 1000)
                process.send_signal(signal.SIGSTOP)
                time.sleep((100 - percent) / 1000)

        for process in self.onelease:
            threading.Thread(target=throttle, args=[process], daemon=True).start()

    def usage(self) -> Usage:
        processes = self.onelease + [m.i2pd for m in self.machines]
        return Usage(sum(map(cpu_ms, processes)), [m.sent() for m in self.machines])

    def close(self) -> None:
        each(Host.close, self.machines)
