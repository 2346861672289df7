"""`make recording`: runs `scripts/demo` in a terminal, and saves its output as the README's animated SVG.

The demo only appends lines, some of them bold, so the picture is a column of text that scrolls behind a cover. Long
waits are shortened and pauses are added for reading, so the recording does not show how fast prime is.
"""

from __future__ import annotations

import os
import pty
import re
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from html import escape
from itertools import accumulate
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).parents[2]
PICTURE: Final = ROOT / "docs" / "pictures" / "demo.svg"
BOLD: Final = re.compile(r"\x1b\[1m(.*?)\x1b\[0m")

COLUMNS: Final = 100  # where the demo folds its lines
ROWS: Final = 20
FONT_PX: Final = 14
COLUMN_PX: Final = 8.5
ROW_PX: Final = 19
MARGIN_PX: Final = 16
BACKGROUND: Final = "#15191f"

LONGEST_WAIT_S: Final = 1.5
PAUSES_S: Final = {"#": 3.0, "$": 1.2}  # before a new chapter and before a command, to read what came before
LAST_PAUSE_S: Final = 6.0


class Line(NamedTuple):
    """A line of output with its escape sequences, and the time since the previous line."""

    text: str
    waited_s: float


def record(command: Sequence[str | Path]) -> list[Line]:
    """Run a command in a pseudo-terminal, and return its lines. Raises CalledProcessError if it fails."""
    reader, terminal = pty.openpty()
    environment = os.environ | {"NO_COLOR": ""}
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=terminal, env=environment) as process:
        os.close(terminal)
        lines = list(timed_lines(reader))
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return lines


def timed_lines(reader: int) -> Iterator[Line]:
    previous_s = time.monotonic()
    with open(reader, encoding="utf-8") as output, suppress(OSError):  # Linux reports a closed terminal as EIO
        for text in output:
            now_s = time.monotonic()
            yield Line(text.rstrip("\n"), now_s - previous_s)
            previous_s = now_s


def delay_s(line: Line) -> float:
    """Return how long the recording waits before it shows a line."""
    first_character = BOLD.sub(r"\1", line.text)[:1]
    return PAUSES_S.get(first_character, min(line.waited_s, LONGEST_WAIT_S))


def text_element(row: int, text: str) -> str:
    """Return a line as SVG, with its bold parts coloured as a comment or as a command."""

    def span(bold: re.Match[str]) -> str:
        kind = "comment" if bold[1].startswith("#") else "command"
        return f'<tspan class="{kind}">{bold[1]}</tspan>'

    return f'<text y="{row * ROW_PX + FONT_PX}">{BOLD.sub(span, escape(text, quote=False))}</text>'


def animation(name: str, rows_at: Sequence[tuple[float, int]], total_s: float) -> str:
    """Return the CSS that moves an element down by a number of rows at each time. It rests at the last position."""
    moves = {f"{at_s / total_s:.1%}": f"transform:translateY({rows * ROW_PX}px)" for at_s, rows in rows_at}
    frames = "".join(f"{percent}{{{move}}}" for percent, move in moves.items())
    last_move = list(moves.values())[-1]
    return f"@keyframes {name}{{{frames}}}\n#{name}{{{last_move};animation:{name} {total_s:.1f}s step-end infinite}}"


def svg(lines: Sequence[Line]) -> str:
    """Return the animation. A reader who prefers reduced motion sees its last screen."""
    times_s = list(accumulate(map(delay_s, lines[1:]), initial=0.0))
    total_s = times_s[-1] + LAST_PAUSE_S
    shown = [(at_s, count) for count, at_s in enumerate(times_s, 1)]
    scrolled = [(at_s, min(0, ROWS - count)) for at_s, count in shown]
    width, height = round(COLUMNS * COLUMN_PX), ROWS * ROW_PX
    texts = "\n".join(text_element(row, line.text) for row, line in enumerate(lines) if line.text)
    return f"""\
<svg xmlns="http://www.w3.org/2000/svg" width="{width + 2 * MARGIN_PX}" height="{height + 2 * MARGIN_PX}"
 viewBox="0 0 {width + 2 * MARGIN_PX} {height + 2 * MARGIN_PX}" role="img">
<title>A recording of scripts/demo</title>
<style>
text{{font:{FONT_PX}px ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace;fill:#c4ccd6;white-space:pre}}
.comment{{fill:#7ec6ff}}
.command{{fill:#fff;font-weight:bold}}
{animation("screen", scrolled, total_s)}
{animation("cover", shown, total_s)}
@media (prefers-reduced-motion){{#screen,#cover{{animation:none}}}}
</style>
<rect width="100%" height="100%" rx="8" fill="{BACKGROUND}"/>
<svg x="{MARGIN_PX}" y="{MARGIN_PX}" width="{width}" height="{height}"><g id="screen" xml:space="preserve">
{texts}
<rect id="cover" width="{width}" height="{height}" fill="{BACKGROUND}"/>
</g></svg>
</svg>
"""


if __name__ == "__main__":
    PICTURE.write_text(svg(record([ROOT / "scripts" / "demo"])), encoding="utf-8")
