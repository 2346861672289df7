"""The README's recording contains a command's output as text, and is never made from a failed run."""

import subprocess
from xml.etree import ElementTree

import pytest

from tests.documents.recording import record, svg


def test_output_stays_text_in_the_recording():
    lines = record(["printf", r"\033[1m$ a <b> & c\033[0m\n\nx  y\n"])
    picture = ElementTree.fromstring(svg(lines))
    texts = picture.iter("{http://www.w3.org/2000/svg}text")
    assert ["".join(text.itertext()) for text in texts] == ["$ a <b> & c", "x  y"]


def test_a_failed_run_is_not_recorded():
    with pytest.raises(subprocess.CalledProcessError):
        record(["false"])
