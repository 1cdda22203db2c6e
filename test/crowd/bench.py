"""Measures crowds of new and known visitors at a server tunnel, one machine and a cluster: "make bench-crowd".

It judges nothing. test/wan/DESIGN.md has the method, and "Sizing" in docs/performance.md the results.
"""

from __future__ import annotations

import argparse
import collections
import concurrent.futures
import dataclasses
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from pathlib import Path

import chart
from network import Network, isolate, sh, wait_for
from sites import Site, Usage

MEAN_PAGE = 27_500
OVERHEAD = 1.37  # bytes on the line for each byte of a known visitor's page
PATIENCE = 30  # seconds after which a visitor gives up
SETTLE_TIME = 15  # seconds of each load that do not count
REGULARS = 60
NUMBERS_PER_SITE = 1_000_000  # visitors whose numbers differ by this have the same distance and speed
# None of these may be logged because of congestion.
FAILURE_SIGNS = ["lost connection to the owner", "lost backend", "frontend unavailable", "leads", "owner appointed"]


@dataclasses.dataclass
class Page:
    """The outcome of a request. Times are in seconds; error is empty for a complete page."""

    visitor: int
    size: int
    start: float
    took: float
    error: str


class Crowd:
    """The process of ./visitors. A visitor is a number."""

    def __init__(self, network: Network, program: str, spread: float) -> None:
        self.numbers = itertools.count()
        sh("ip address add 46.0.0.1/32 dev lo")
        netdb = network.hops[0].edge_dir / "netDb"
        command = [program, "-dir", str(network.dir / "visitors"), "-netdb", str(netdb), "-address", "46.0.0.1:20000"]
        command += ["-spread", str(spread)]
        with open(network.dir / "visitors.log", "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)

    def newcomers(self, count: int) -> list[int]:
        return list(itertools.islice(self.numbers, count))

    def request(
        self, site: Site, visitors: Sequence[int], rate: float, size: int = 0, post_quantum: bool = False
    ) -> list[Page]:
        """Requests a page for each visitor at a fixed rate. By default the pages have 5 to 50 kB."""
        requests = [(v, size or 5000 + 5000 * ((7 * n + n // 10) % 10)) for n, v in enumerate(visitors)]
        order = {"Site": site.address, "Requests": requests, "PerSecond": rate, "Patience": PATIENCE}
        order |= {"PostQuantum": post_quantum}
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(json.dumps(order).encode() + b"\n")
        self.process.stdin.flush()
        pages = zip(visitors, json.loads(self.process.stdout.readline()), strict=True)
        return [Page(v, p["Size"], p["Start"], p["Took"], p["Error"]) for v, p in pages]

    def regulars(self, site: Site) -> list[int]:
        """Returns visitors that have had a page. Those on the dead paths of a young network are left out."""
        wait_for("a first page", lambda: complete(self.request(site, self.newcomers(1), 1, size=100)), 180)
        # Every site meets the same sequence of distances and speeds.
        self.numbers = itertools.count((next(self.numbers) // NUMBERS_PER_SITE + 1) * NUMBERS_PER_SITE)
        return [page.visitor for page in complete(self.request(site, self.newcomers(REGULARS), 4, size=100))]


def complete(pages: Sequence[Page]) -> list[Page]:
    return [page for page in pages if not page.error]


def median_time(pages: Sequence[Page]) -> float:
    return statistics.median([page.took for page in complete(pages)] or [float("nan")])


def measure_idle(site: Site) -> Usage:
    """Returns the usage of an idle second."""
    time.sleep(5)
    before = site.usage()
    time.sleep(10)
    used = site.usage().less(before)
    return Usage(used.cpu / 10, [sent / 10 for sent in used.sent])


def measure_costs(site: Site, crowd: Crowd, regulars: Sequence[int]) -> None:
    """Prints the cost of a page on an unlimited line, less that of the idle site."""
    idle = measure_idle(site)
    print(f"  idle: {idle.cpu:.0f} ms of CPU time and {max(idle.sent) / 1000:.1f} kB on the busiest line per second")
    print("  unlimited line      pages  failed  median  CPU ms/page  busiest line, bytes/byte")
    for title, visitors, post_quantum in [
        ("known visitors", regulars, False),
        ("new, X25519", crowd.newcomers(REGULARS), False),
        ("new, ML-KEM", crowd.newcomers(REGULARS), True),
    ]:
        before, begun = site.usage(), time.time()
        pages = crowd.request(site, visitors, 3, post_quantum=post_quantum)
        time.sleep(3)
        used, served = site.usage().less(before).less(idle, time.time() - begun), complete(pages)
        print(
            f"  {title:18} {len(served):6} {len(pages) - len(served):7} {median_time(pages):6.1f}s"
            f" {used.cpu / len(pages):12.1f} {max(used.sent) / max(sum(page.size for page in served), 1):10.2f}"
            f"   {dict(collections.Counter(page.error for page in pages if page.error)) or ''}"
        )


def measure_load(
    site: Site, crowd: Crowd, regulars: Sequence[int], capacity: float, load: float, seconds: int
) -> float:
    """Offers pages, of which every fourth is for a known visitor. It returns the complete pages per second."""
    rate = load * capacity
    visitors = crowd.newcomers(int(rate * seconds))
    for n in range(0, len(visitors), 4):
        visitors[n] = regulars[n // 4 % len(regulars)]
    before = site.usage()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(crowd.request, site, visitors, rate)
        time.sleep(seconds - 5)
        warns = site.reports_overload()
        time.sleep(5 + 15)
        pages = running.result()
    used, still_warns = site.usage().less(before), site.reports_overload()
    afterwards = crowd.request(site, regulars[:5], 1)

    in_time = [page for page in complete(pages) if SETTLE_TIME <= page.start + page.took < seconds]
    served = sum(page.size for page in in_time) / MEAN_PAGE / (seconds - SETTLE_TIME)
    refused = sum(page.error == "reset" for page in pages)
    known = [page for page in pages if page.visitor in regulars]
    print(
        f"  {rate:7.1f} {served:6.1f} {served / capacity:7.0%} {len(pages):8} {refused:7}"
        f" {len(pages) - len(complete(pages)) - refused:6}"
        f" {100 * len(complete(known)) / len(known):6.0f}% {median_time(pages):6.1f}s {used.cpu / 1000:5.1f}"
        f" {max(used.sent) / 1e6:5.1f} {warns!s:>6}"
        f"   {len(complete(afterwards))} of 5 in {median_time(afterwards):.1f} s, warns: {still_warns}"
    )
    return served


def measure(site: Site, crowd: Crowd, options: argparse.Namespace) -> list[tuple[float, float]]:
    print(f"{site.name}, at a load average of {os.getloadavg()[0]:.0f}")
    regulars = crowd.regulars(site)
    if options.costs:
        measure_costs(site, crowd, regulars)

    logged = [len(site.log(m)) for m in site.machines]
    for m in site.machines:
        m.limit(options.line)
    for hop in site.machines[0].network.hops:
        hop.limit(options.hop_line)
    if options.cpu < 100:
        site.limit_cpu(options.cpu)
    capacity = options.line * 1000 / OVERHEAD / MEAN_PAGE
    print(f"  lines of {options.line} kB/s, which carry {capacity:.1f} known visitors' pages per second")
    print("  offered served of line requests refused failed   known  median CPU s    MB  warns   15 s later")
    curve = [(n * capacity, measure_load(site, crowd, regulars, capacity, n, options.seconds)) for n in options.loads]

    for m, start in zip(site.machines, logged, strict=True):
        for line in site.log(m)[start:].splitlines():
            if any(sign in line for sign in FAILURE_SIGNS):
                print(f"  FAILURE on {m.name}: {line}")
    return curve


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--program", default="bin/onelease", help="the build to measure")
    parser.add_argument("--visitors", default="bin/visitors", help="the built load generator")
    parser.add_argument("--machines", type=int, nargs="+", default=[0, 1, 3], help="the sites; 0 is a server tunnel")
    parser.add_argument("--line", type=int, default=200, help="kB/s that each machine can send")
    parser.add_argument("--hop-line", type=int, default=100_000, help="kB/s that each hop can send")
    parser.add_argument("--cpu", type=float, default=100, help="percent of the time in which each Onelease may run")
    parser.add_argument("--loads", type=float, nargs="+", default=[0.2, 1, 2], help="multiples of the line's capacity")
    parser.add_argument("--spread", type=float, default=1, help="factor for the spread of the visitors' round trips")
    parser.add_argument("--seconds", type=int, default=60, help="duration of each load")
    parser.add_argument("--costs", action=argparse.BooleanOptionalAction, default=True, help="also on unlimited lines")
    parser.add_argument("--chart", type=Path, default=Path("bin/crowd.svg"), help="where to draw the result")
    parser.add_argument("--logs", type=Path, help="a new directory in which to keep the logs")
    options = parser.parse_args()
    if options.seconds <= SETTLE_TIME:
        parser.error(f"--seconds must be over {SETTLE_TIME}")
    isolate()

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        directory = (options.logs or Path(temporary) / "crowd").resolve()
        directory.mkdir()
        network = Network(directory)
        crowd = Crowd(network, options.visitors, options.spread)
        curves = {}
        for count in options.machines:
            site = Site(network, count, os.path.abspath(options.program))
            curves[site.name] = measure(site, crowd, options)
            site.close()
    options.chart.write_text(chart.draw(curves))
    print("drawn in", options.chart)


if __name__ == "__main__":
    status = 0
    try:
        main()
    except Exception:
        traceback.print_exc()
        status = 1
    sys.stdout.flush()
    os._exit(status)  # threads may still wait for routers, which end with the namespace
