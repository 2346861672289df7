"""Guarded stdout and stderr: what a terminal may receive, and what happens if output cannot be written.

Names, messages and logs come from users, engines and servers. A terminal obeys control characters in them: they can
move the cursor, change the title or write to the clipboard. Commands therefore write all text through `guarded`
streams, which escape such characters as JSON does, `\\u001b`.

- Text (tables, messages, errors) is always escaped, because the output of a pipe often ends on a terminal as well.
- `sys.stdout.buffer` (logs, assets, specs) gives a pipe or a file the exact bytes, and a terminal escaped text.
- Colours (SGR) reach a terminal, and end with their line. In a table, `plain` escapes them to keep the column widths.
"""

from __future__ import annotations

import codecs
import io
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, BinaryIO, Final, TextIO, cast

USAGE: Final = 2
PIPE_CLOSED: Final = 141  # as a shell reports SIGPIPE
INTERRUPTED: Final = 130
UNWRITTEN: Final = 74  # EX_IOERR of sysexits.h
RESET: Final = "\x1b[0m"

# Control characters other than tab and line ends, characters that change the direction of text (Unicode's Bidi_Control)
# or end a line, and halves of a surrogate pair, which cannot be encoded.
_UNSAFE: Final = (
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]|\r(?!\n)"
)
_TERMINAL: Final = rf"(?P<colour>\x1b\[[0-9;:]*m)|(?P<end>\r?\n)|{_UNSAFE}"
_CUT: Final = r"(\x1b(\[[0-9;:]*)?|\r)\Z"  # a sequence that may continue in the next piece of a log
# These are compiled on first use: compiling takes a twentieth of the time of `prime --help`.


class OutputLost(OSError):
    """Output could not be written, for a reason other than a closed pipe. stream: the stream that failed."""

    def __init__(self, error: OSError, stream: TextIO) -> None:
        super().__init__(error.errno, error.strerror)
        self.stream = stream


def plain(text: str) -> str:
    """Return the text with all control characters escaped, including colours."""
    return text if _is_plain(text) else re.sub(_UNSAFE, _escaped, text)


def masked(text: str) -> str:
    """Return the text with one mark for each control character, so that the other characters keep their columns."""
    return re.sub(_UNSAFE, "\ufffd", text)


def _is_plain(text: str) -> bool:
    """Return whether the text has no control characters, like almost all texts."""
    return text.replace("\n", "").isprintable()


def _escaped(match: re.Match[str]) -> str:
    return "\\r" if match[0] == "\r" else f"\\u{ord(match[0]):04x}"


class Guarded:
    """A text stream that escapes control characters, and raises `OutputLost` if a write fails."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._terminal = stream.isatty()
        self._is_coloured = False  # whether a colour is active at the end of the current line

    def __getattr__(self, name: str) -> Any:
        """Return any other attribute of the wrapped stream."""
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        """Write text. Returns its length, as any text stream does."""
        if not self._terminal:
            safe = plain(text)
        elif self._is_coloured or not _is_plain(text):
            safe = re.sub(_TERMINAL, self._on_terminal, text)
        else:
            safe = text
        with self._reporting():
            self._stream.write(safe)
        return len(text)

    def _on_terminal(self, match: re.Match[str]) -> str:
        if match["colour"]:
            self._is_coloured = match[0] not in ("\x1b[m", RESET)
            return match[0]
        if match["end"]:
            reset = RESET if self._is_coloured else ""
            self._is_coloured = False
            return reset + match[0]
        return _escaped(match)

    def flush(self) -> None:
        """Write buffered text."""
        with self._reporting():
            self._stream.flush()

    def end(self) -> None:
        """Reset the colour of an unfinished last line."""
        if self._is_coloured:
            self._is_coloured = False
            with suppress(OSError):
                self._stream.write(RESET)
                self._stream.flush()

    def erase_line(self) -> None:
        """Remove the unfinished last line if the stream is a terminal."""
        if self._terminal:
            with self._reporting():
                self._stream.write("\r\x1b[K")

    def clear(self) -> None:
        """Clear the screen if the stream is a terminal."""
        if self._terminal:
            with self._reporting():
                self._stream.write("\x1b[2J\x1b[1;1H")

    @property
    def buffer(self) -> BinaryIO:
        """Return a binary stream for logs and files. A terminal gets escaped text, a pipe or a file the exact bytes."""
        return cast("BinaryIO", _Decoded(self) if self._terminal else _Exact(self._stream, self._reporting))

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except BrokenPipeError:
            raise
        except OSError as error:
            raise OutputLost(error, self._stream) from error


class _Exact:
    """A binary stream that writes the exact bytes."""

    def __init__(self, stream: TextIO, reporting: Any) -> None:
        self._buffer = stream.buffer
        self._reporting = reporting

    def write(self, data: bytes) -> int:
        with self._reporting():
            return self._buffer.write(data)

    def flush(self) -> None:
        with self._reporting():
            self._buffer.flush()


class _Decoded:
    """A binary stream that writes escaped text. A write may end within a character."""

    def __init__(self, stream: Guarded) -> None:
        self._stream = stream
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._held = ""

    def write(self, data: bytes) -> int:
        text = self._held + self._decoder.decode(data)
        cut = re.search(_CUT, text)
        text, self._held = (text[: cut.start()], cut[0]) if cut else (text, "")
        self._stream.write(text)
        return len(data)

    def flush(self) -> None:
        self._stream.flush()


def abandon(stream: TextIO | None = None) -> None:
    """Discard what is still to be written to a stream, also at the program's end. Default: stdout."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, (stream or sys.stdout).fileno())
    os.close(nowhere)


@contextmanager
def guarded() -> Iterator[None]:
    """Guard stdout and stderr for one command."""
    original = sys.stdout, sys.stderr
    guards = _guard(sys.stdout), _guard(sys.stderr)
    sys.stdout, sys.stderr = (cast("TextIO", guard) for guard in guards)
    try:
        yield
    finally:
        for guard in guards:
            guard.end()
        sys.stdout, sys.stderr = original


def _guard(stream: TextIO | None) -> Guarded:
    if stream is None:  # closed by the shell, as with `>&-`
        stream = open(os.devnull, "w")  # noqa: PTH123, SIM115  for as long as the program runs
    if isinstance(stream, Guarded):
        return stream
    ascii_only = codecs.lookup(stream.encoding or "utf-8").name == "ascii"  # click would bypass the guard
    if isinstance(stream, io.TextIOWrapper):
        stream.reconfigure(encoding="utf-8" if ascii_only else None, errors="backslashreplace")
    return Guarded(stream)


def report_lost(error: BrokenPipeError | OutputLost) -> int:
    """Report that output cannot be written. Returns the exit code for it."""
    if isinstance(error, BrokenPipeError):
        abandon()
        return PIPE_CLOSED
    abandon(error.stream)
    text = "The request may have taken effect, so check before you repeat it"
    with suppress(OSError):  # stderr may be on the same device
        print(f"error: cannot write the output: {error.strerror}. {text}", file=sys.stderr, flush=True)
    return UNWRITTEN


@contextmanager
def ending() -> Iterator[None]:
    """Exit with a code of its own if a command is interrupted or its output cannot be written.

    Otherwise the code would be 1, which means that the run has failed.
    """
    import click

    try:
        yield
    except (BrokenPipeError, OutputLost) as error:
        raise SystemExit(report_lost(error)) from None
    except OSError as error:  # an error with a file that the command does not handle
        file = error.filename or ("the current folder" if isinstance(error, FileNotFoundError) else "")
        click.echo(f"error: {file}{file and ': '}{error.strerror or error}", err=True)
        raise SystemExit(USAGE) from None
    except KeyboardInterrupt, click.Abort:
        with suppress(OSError):
            click.echo(err=True)  # ends the line in which the terminal shows ^C
        raise SystemExit(INTERRUPTED) from None
