"""Measures crowds of new and returning visitors at stock i2pd, one machine and a cluster: "make bench-crowd".

It judges nothing. DESIGN.md has the method, and docs/performance.md the results.
"""

from __future__ import annotations

import argparse
import collections
import concurrent.futures
import dataclasses
import itertools
import json
import os
import re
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
from sites import Layout, Site, Usage

OVERHEAD = 1.37  # bytes on the line for each byte of a returning visitor's page
MIN_REGULARS = 60
COST_PAGES = 60
RETURN_PAUSE = 20  # seconds from the end of its patience until a visitor returns, if all regulars could be served
RECOVERY_TIME = 15  # seconds after a load, at least
REFUSED = "refused"  # the error of a stream whose first reply is a reset
NUMBERS_PER_SITE = 1_000_000  # visitors whose numbers differ by this have the same distance and speed
# None of these may be logged because of congestion.
FAILURE_SIGNS = ["lost connection to the owner", "lost backend", "frontend unavailable", "leads", "owner appointed"]
RECOVERED_PANIC = "recovered from a panic|HTTP handler panicked"


@dataclasses.dataclass(frozen=True)
class Shape:
    """What visitors request."""

    files: int
    size: float  # mean bytes of all files together
    patience: int  # seconds after which a visitor gives up

    def sizes(self, page: int) -> list[int]:
        """Returns the sizes of the files of the nth page. The largest file has ten times the size of the smallest."""
        unit = self.size / self.files / 5.5
        numbers = range(page * self.files, (page + 1) * self.files)
        return [round(unit * (1 + (7 * n + n // 10) % 10)) for n in numbers]


GREETING = Shape(1, 100, 30)
SINGLE_FILE = Shape(1, 27_500, 30)


@dataclasses.dataclass
class Page:
    """The outcome of a request. Times are in seconds."""

    visitor: int
    size: int
    start: float
    took: float
    errors: list[str]  # for each file that was requested, the HTML first; empty if it has arrived

    def is_whole(self) -> bool:
        return not any(self.errors)

    def is_refused(self) -> bool:
        return self.errors[0] == REFUSED

    def lacks_a_file(self) -> bool:
        return any(self.errors[1:])


class Crowd:
    """The process of ./visitors. A visitor is a number."""

    def __init__(self, network: Network, program: str, spread: float) -> None:
        self.numbers = itertools.count()
        sh("ip address add 46.0.0.1/32 dev lo")
        netdb = network.hops[0].edge_dir / "netDb"
        command = [program, "-dir", str(network.dir / "visitors"), "-netdb", str(netdb), "-address", "46.0.0.1:20000"]
        command += ["-spread", str(spread)]
        with open(network.dir / "visitors.log", "ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True
            )

    def newcomers(self, count: int) -> list[int]:
        return list(itertools.islice(self.numbers, count))

    def request(
        self, site: Site, visitors: Sequence[int], rate: float, shape: Shape, post_quantum: bool = False
    ) -> list[Page]:
        """Requests a page for each visitor at a fixed rate."""
        requests = [{"Visitor": v, "Sizes": shape.sizes(n)} for n, v in enumerate(visitors)]
        order = {"Site": site.address, "Requests": requests, "PerSecond": rate, "Patience": shape.patience}
        order |= {"PostQuantum": post_quantum}
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(json.dumps(order).encode() + b"\n")
        self.process.stdin.flush()
        pages = zip(visitors, json.loads(self.process.stdout.readline()), strict=True)
        return [Page(v, sum(shape.sizes(n)), p["Start"], p["Took"], p["Errors"]) for n, (v, p) in enumerate(pages)]

    def regulars(self, site: Site, count: int) -> list[int]:
        """Returns visitors that have had a page. Those on the dead paths of a young network are left out."""
        wait_for("a first page", lambda: complete(self.request(site, self.newcomers(1), 1, GREETING)), 180)
        # Every site meets the same sequence of distances and speeds.
        self.numbers = itertools.count((next(self.numbers) // NUMBERS_PER_SITE + 1) * NUMBERS_PER_SITE)
        return [page.visitor for page in complete(self.request(site, self.newcomers(count), 4, GREETING))]


def complete(pages: Sequence[Page]) -> list[Page]:
    return [page for page in pages if page.is_whole()]


def count_errors(pages: Sequence[Page]) -> dict[str, int]:
    return dict(collections.Counter(error for page in pages for error in page.errors if error))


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
    """Prints the cost of a page of one file on an unlimited line, less that of the idle site."""
    idle = measure_idle(site)
    print(f"  idle: {idle.cpu:.0f} ms of CPU time and {max(idle.sent) / 1000:.1f} kB on the busiest line per second")
    print("  unlimited line      pages  failed  median  CPU ms/page  busiest line, bytes/byte")
    for title, visitors, post_quantum in [
        ("returning", regulars[:COST_PAGES], False),
        ("new, X25519", crowd.newcomers(COST_PAGES), False),
        ("new, ML-KEM", crowd.newcomers(COST_PAGES), True),
    ]:
        before, begun = site.usage(), time.time()
        pages = crowd.request(site, visitors, 3, SINGLE_FILE, post_quantum)
        time.sleep(3)
        used, served = site.usage().less(before).less(idle, time.time() - begun), complete(pages)
        print(
            f"  {title:18} {len(served):6} {len(pages) - len(served):7} {median_time(pages):6.1f}s"
            f" {used.cpu / len(pages):12.1f} {max(used.sent) / max(sum(page.size for page in served), 1):10.2f}"
            f"   {count_errors(pages) or ''}"
        )


def mix_visitors(crowd: Crowd, regulars: Sequence[int], count: int, returning: float) -> list[int]:
    """Returns visitors, among which that share of regulars is spread evenly."""
    visitors, in_turn = crowd.newcomers(count), itertools.cycle(regulars)
    for n in range(count):
        if int((n + 1) * returning) > int(n * returning):
            visitors[n] = next(in_turn)
    return visitors


def print_outcomes(title: str, pages: Sequence[Page]) -> None:
    admitted = [page for page in pages if not page.is_refused()]
    whole, lacking = len(complete(pages)), sum(page.lacks_a_file() for page in pages)
    print(
        f"    {title:10} {len(pages):6} {len(pages) - len(admitted):8} {whole:6} {lacking:12}"
        f" {len(admitted) - whole - lacking:8} {lacking / max(len(admitted), 1):20.1%} {median_time(pages):6.1f}s"
    )


def measure_load(
    site: Site, crowd: Crowd, regulars: Sequence[int], rate: float, shape: Shape, options: argparse.Namespace
) -> float:
    """Offers pages at a rate, prints what became of them, and returns the whole pages per second."""
    visitors = mix_visitors(crowd, regulars, int(rate * options.seconds), options.returning)
    before = site.usage()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(crowd.request, site, visitors, rate, shape)
        time.sleep(options.seconds)
        used, load_average, warns = site.usage().less(before), os.getloadavg()[0], site.reports_overload()
        time.sleep(RECOVERY_TIME)
        pages = running.result()
    still_warns = site.reports_overload()
    afterwards = crowd.request(site, regulars[:5], 1, GREETING)

    settled = shape.patience / 2
    in_time = [page for page in complete(pages) if settled <= page.start + page.took < options.seconds]
    served: float = sum(page.size for page in in_time) / shape.size / (options.seconds - settled)
    print(f"  pages per second: {rate:.2f} offered, {served:.2f} whole; load average: {load_average:.1f}")
    print("    visitors   visits  refused  whole  lack a file  no HTML  lacking, of admitted  median")
    print_outcomes("all", pages)
    print_outcomes("returning", [page for page in pages if page.visitor in regulars])
    print_outcomes("new", [page for page in pages if page.visitor not in regulars])
    print(f"    errors of files: {count_errors(pages)}")
    lines = [round(sent / options.seconds / 1000) for sent in used.sent]
    print(f"    kB/s on each line: {lines}; CPU: {used.cpu / options.seconds / 1000:.0%} of a core; warns: {warns}")
    print(f"    afterwards: {len(complete(afterwards))} of 5 in {median_time(afterwards):.1f} s; warns: {still_warns}")
    return served


def measure(site: Site, crowd: Crowd, options: argparse.Namespace) -> list[tuple[float, float]]:
    shape = Shape(options.files, 1000 * options.page, options.patience)
    lines = len(site.machines) if options.private_link else 1  # otherwise the owner's uplink carries all pages
    capacity = lines * options.line * 1000 / OVERHEAD / shape.size
    print(f"{site.name}, on lines of {options.line} kB/s; a load of 1 is {capacity:.2f} pages per second")
    # With so many, no visitor returns while its previous page may still be loading.
    needed = round(max(options.loads) * capacity * options.returning * (shape.patience + RETURN_PAUSE))
    regulars = crowd.regulars(site, max(needed, MIN_REGULARS))
    if options.costs:
        measure_costs(site, crowd, regulars)

    logged = [len(site.log(m)) for m in site.machines]
    for m in site.machines:
        m.limit(options.line)
    for hop in site.machines[0].network.hops:
        hop.limit(options.hop_line)
    if options.cpu < 100:
        site.limit_cpu(options.cpu)
    rates = [load * capacity for load in options.loads]
    curve = [(rate, measure_load(site, crowd, regulars, rate, shape, options)) for rate in rates]

    for m, start in zip(site.machines, logged, strict=True):
        for line in site.log(m)[start:].splitlines():
            if any(sign in line for sign in FAILURE_SIGNS):
                print(f"  FAILURE on {m.name}: {line}")
    return curve


def recovered_panics(site: Site) -> list[str]:
    lines = [f"{m.name}: {line}" for m in site.machines for line in site.log(m).splitlines()]
    return [line for line in lines if re.search(RECOVERED_PANIC, line)]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--program", default="bin/onelease", help="the build to measure")
    parser.add_argument("--visitors", default="bin/visitors", help="the built load generator")
    parser.add_argument("--machines", type=int, nargs="*", default=[0, 1, 3], help="the sites; 0 is a server tunnel")
    parser.add_argument("--classic", type=int, nargs="*", default=[], help="further sites: one key on so many i2pd")
    parser.add_argument("--line", type=int, default=200, help="kB/s that each machine can send")
    parser.add_argument("--private-link", action="store_true", help="the cluster's traffic does not pass the lines")
    parser.add_argument("--bandwidth", default="X", help="that setting of each machine's i2pd")
    parser.add_argument("--hop-line", type=int, default=100_000, help="kB/s that each hop can send")
    parser.add_argument("--cpu", type=float, default=100, help="percent of the time in which each Onelease may run")
    parser.add_argument("--files", type=int, default=18, help="files of a page")
    parser.add_argument("--page", type=float, default=200, help="mean kB of a page")
    parser.add_argument("--patience", type=int, default=90, help="seconds after which a visitor gives up")
    parser.add_argument("--returning", type=float, default=0.75, help="share of the visitors that the site knows")
    parser.add_argument("--loads", type=float, nargs="+", default=[0.5, 2], help="multiples of the lines' capacity")
    parser.add_argument("--spread", type=float, default=1, help="factor for the spread of the visitors' round trips")
    parser.add_argument("--seconds", type=int, default=180, help="duration of each load")
    parser.add_argument("--costs", action=argparse.BooleanOptionalAction, default=True, help="also on unlimited lines")
    parser.add_argument("--chart", type=Path, default=Path("bin/crowd.svg"), help="where to draw the result")
    parser.add_argument("--logs", type=Path, help="a new directory in which to keep the logs")
    options = parser.parse_args()
    if options.seconds <= options.patience / 2:
        parser.error("--seconds must be over half of --patience, since the first pages do not count")
    if not options.machines + options.classic:
        parser.error("--machines or --classic must name a site")
    return options


def layouts(options: argparse.Namespace) -> list[Layout]:
    kinds = [(max(count, 1), count == 0) for count in options.machines] + [(count, True) for count in options.classic]
    return [Layout(count, stock, options.bandwidth, options.private_link) for count, stock in kinds]


def main() -> None:
    options = parse_options()
    isolate()

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        directory = (options.logs or Path(temporary) / "crowd").resolve()
        directory.mkdir()
        network = Network(directory)
        crowd = Crowd(network, options.visitors, options.spread)
        curves = {}
        panics: list[str] = []
        for layout in layouts(options):
            site = Site(network, layout, os.path.abspath(options.program))
            curves[site.name] = measure(site, crowd, options)
            site.close()
            panics += recovered_panics(site)
    options.chart.write_text(chart.draw(curves))
    print("drawn in", options.chart)
    if panics:
        raise RuntimeError("Onelease recovered from a panic:\n" + "\n".join(panics))


if __name__ == "__main__":
    status = 0
    try:
        main()
    except Exception:
        traceback.print_exc()
        status = 1
    sys.stdout.flush()
    os._exit(status)  # threads may still wait for routers, which end with the namespace
