"""A `.env` file gives the values that a shell would read, or is rejected."""

from __future__ import annotations

import pytest

from agent.cli.project.env_file import read_env

PEM = "-----BEGIN PRIVATE KEY-----\nbm90\n-----END PRIVATE KEY-----"


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("", ""),
        ("exports-${STAGE}", "exports-prod"),
        ('"${STAGE} ${STAGE}" # not $HOME', "prod prod"),
        ("'${STAGE} $HOME `a`'", "${STAGE} $HOME `a`"),
        ("Xy7$kq2${", "Xy7$kq2${"),
        ('"~/a"', "~/a"),
        (r"'C:\new'", r"C:\new"),
        (r'"C:\\new \"a\" \d"', r'C:\new "a" \d'),
        ('"{}"'.format(PEM.replace("\n", "\\n")), PEM),
        (f'"{PEM}"', PEM),
    ],
)
def test_a_value_arrives_as_it_was_meant(written: str, value: str) -> None:
    assert read_env(f"STAGE=prod\r\nexport A={written}\r\n") == ({"STAGE": "prod", "A": value}, [])


@pytest.mark.parametrize(
    "written",
    [
        *("sesame-$STAGE", '"$HOME/sesame"', "$(sesame)", "`sesame`", "~/sesame"),
        *("${sesame}", "${LATER}", "${STAGE:-sesame}"),
        *(r'"sesame\new"', r'"sesame\$"', r"sesame\a", r"'sesame\\a'"),
    ],
)
def test_an_ambiguous_value_is_rejected_without_being_shown(written: str) -> None:
    _values, [(line, problem)] = read_env(f"STAGE=prod\n\nA={written}\nLATER=1\n")
    assert (line, "sesame" in problem) == (3, False)
