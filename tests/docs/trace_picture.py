"""python -m tests.docs.trace_picture    draws docs/operating/trace.svg: a send on a real cluster"""

from __future__ import annotations

import tempfile
from pathlib import Path
from xml.sax.saxutils import escape

from tests.cluster.operations.test_tracing import SEND, traced_send
from tests.cluster.support.collector import Span
from tests.docs.blocks import ROOT

PICTURE = ROOT / "docs" / "operating" / "trace.svg"
WIDTH, LEFT, ROW = 1_020, 360, 24
COLOURS = {"client": "#6b7280", "node 1": "#2563eb", "node 2": "#059669", "node 3": "#d97706"}


def drawn(spans: list[Span]) -> str:
    """Returns the picture: a bar for each span, from left to right in time."""
    began_ns = min(span.began_ns for span in spans)
    scale = (WIDTH - LEFT - 70) / (max(span.ended_ns for span in spans) - began_ns)
    lines = []
    for row, span in enumerate(sorted(spans, key=lambda span: (span.began_ns, -span.ended_ns))):
        took_ns = span.ended_ns - span.began_ns
        x, y, length = LEFT + (span.began_ns - began_ns) * scale, row * ROW + 6, max(1.5, took_ns * scale)
        name, colour = escape(f"{span.origin}: {span.name}"), COLOURS[span.origin]
        lines += [
            f'<text x="{LEFT - 12}" y="{y + 12}" text-anchor="end">{name}</text>',
            f'<rect x="{x:.1f}" y="{y}" width="{length:.1f}" height="16" rx="2" fill="{colour}"/>',
            f'<text x="{x + length + 6:.1f}" y="{y + 12}">{took_ns / 1e6:.1f} ms</text>',
        ]
    height = len(spans) * ROW + 10
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" '
            'font-family="sans-serif" font-size="12">',
            f'<rect width="{WIDTH}" height="{height}" fill="#ffffff"/>',
            *lines,
            "</svg>\n",
        ]
    )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        spans = traced_send(Path(directory))
    (send,) = (span for span in spans if span.name == SEND)
    (served,) = (span for span in spans if span.parent_id == send.span_id)
    PICTURE.write_text(drawn([send, served, *(span for span in spans if span.parent_id == served.span_id)]))
    print(PICTURE)
