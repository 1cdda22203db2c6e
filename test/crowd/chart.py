"""Draws served against offered load."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

WIDTH, HEIGHT, MARGIN = 560, 340, 50
COLOURS = ["#777777", "#0072b2", "#d55e00", "#009e73"]


def text(x: float, y: float, words: object, anchor: str = "middle", colour: str = "black") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{words}</text>'


def draw(curves: Mapping[str, Sequence[tuple[float, float]]]) -> str:
    """Returns an SVG image. Each point is the offered and the served pages per second."""
    points = [point for curve in curves.values() for point in curve]
    max_x = int(max(offered for offered, _ in points)) + 1
    max_y = int(max(served for _, served in points)) + 2

    def at(offered: float, served: float) -> tuple[float, float]:
        return MARGIN + offered / max_x * (WIDTH - 2 * MARGIN), HEIGHT - MARGIN - served / max_y * (HEIGHT - 2 * MARGIN)

    def line(through: Sequence[tuple[float, float]], colour: str, width: int) -> str:
        pairs = " ".join("{:.0f},{:.0f}".format(*at(*point)) for point in through)
        return f'<polyline points="{pairs}" fill="none" stroke="{colour}" stroke-width="{width}"/>'

    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif">']
    parts.append(f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/><g font-size="13">')
    for y in range(0, max_y + 1, max(max_y // 6, 1)):
        parts += [line([(0, y), (max_x, y)], "#dddddd", 1), text(MARGIN - 8, at(0, y)[1] + 4, y, "end")]
    for x in range(0, max_x + 1, max(max_x // 8, 1)):
        parts.append(text(at(x, 0)[0], HEIGHT - MARGIN + 18, x))
    parts.append(text(WIDTH / 2, HEIGHT - 10, "pages requested per second"))
    parts.append(text(10, 30, "whole pages per second", "start"))
    for n, (name, curve) in enumerate(curves.items()):
        colour = COLOURS[n % len(COLOURS)]
        parts += [line([(0, 0), *curve], colour, 3), text(MARGIN + 10, MARGIN + 18 * (n + 1), name, "start", colour)]
    return "\n".join([*parts, "</g></svg>\n"])
