"""Secrets in output: any chunking gives what masking the whole text gives, and nothing waits without need."""

from __future__ import annotations

import base64
import itertools
import json
import random
import re
from urllib.parse import quote, urlencode

import pytest

from executors.masking import (
    CUT_BYTES_MIN,
    LINES_MAX,
    PARTS_MAX,
    STEP_BYTES,
    Masker,
    mask_text,
    maskable,
    sought_texts,
    sought_words,
)
from tests.framework.effort import effort
from tests.framework.masks import PEM, TOKEN, random_case


def masked_whole(text: bytes, values: list[str]) -> bytes:
    """The definition, byte by byte."""
    covered = [False] * len(text)
    for sought, start in itertools.product(sought_texts(values), range(len(text))):
        found = text[start : start + len(sought)]
        if sought.startswith(found) and len(found) >= CUT_BYTES_MIN:  # shorter than `sought` only at the end
            covered[start : start + len(found)] = [True] * len(found)
    for word, start in itertools.product(sought_words(values), range(len(text))):
        found, end = text[start : start + len(word)], start + len(word)
        joins_left = start > 0 and text[start - 1 : start + 1].isalnum()
        is_word = found == word and not (joins_left or text[end - 1 : end + 1].isalnum())
        is_cut = end >= len(text) and word.startswith(found) and len(found) >= CUT_BYTES_MIN
        if is_word or is_cut:
            covered[start : start + len(found)] = [True] * len(found)
    marked = bytes(0 if hide and byte not in b"\r\n" else byte for byte, hide in zip(text, covered, strict=True))
    return re.sub(rb"\0+", b"***", marked)


@pytest.mark.system
def test_any_chunking_gives_what_masking_the_whole_text_gives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("executors.masking.STEP_BYTES", 10)
    changed = 0
    for seed in range(effort(short=1500, long=100_000)):
        chance = random.Random(seed)
        values, chunks = random_case(chance)
        masker, stepping, text = Masker(values), Masker(values), b"".join(chunks)
        results = list(map(masker.feed, chunks))
        assert results == [b"".join(stepping.feed_in_steps(chunk)) for chunk in chunks], seed
        output = b"".join(results) + masker.finish()
        assert output == masked_whole(text, values), seed
        assert not any(value.encode() in output for value in values if len(value) >= 8 and value.strip()), seed
        changed += output != text
    assert changed > 500


def test_each_form_of_many_secrets_is_masked_at_any_offset() -> None:
    chance = random.Random(0)
    values = [chance.randbytes(20).hex()[:size] for size in range(19, 30)]
    masker = Masker(values)
    for form, before in itertools.product(sought_texts(values), range(41)):
        assert masker.feed(b" " * before + form) + masker.finish() == b" " * before + b"***"
        assert masker.feed(b" " * before + form + b"\n") == b" " * before + b"***\n"


@pytest.mark.parametrize(
    ("values", "text", "expected"),
    [
        ([TOKEN], f"a {TOKEN}, b {TOKEN}{TOKEN}\n", "a ***, b ***\n"),
        (["1234567", "12345678"], "x1234567 x12345678\n", "x1234567 x***\n"),
        (["größe12", "größe123"], "xgröße12 xgröße123\n", "xgröße12 x***\n"),
        (["abcdefgh", "efghijkl"], "-abcdefghijkl-", "-***-"),
        (["password", "my password 1"], "my password 1; my password 2", "***; my *** 2"),
        ([f" {TOKEN}\n"], f"<{TOKEN}>", "<***>"),
        ([" " * 8], f"a{' ' * 8}b", f"a{' ' * 8}b"),
        ([PEM], f"key: {PEM}end\n", "key: ***\n***\n***\n***\nend\n"),
        ([PEM], PEM.replace("\n", "\r\n"), "***\r\n" * 4),
        ([PEM.replace("\n", "\r\n")], PEM, "***\n" * 4),
        ([PEM], re.sub(r"(?m)^(?=.)", "INFO ", PEM), "INFO ***\nINFO ***\nINFO Zw==\nINFO ***\n"),
        (["ab\ncd\nef"], "ab\ncd\nef ab\ncd\nxy", "***\n***\n*** ab\ncd\nxy"),
        ([TOKEN], f"killed at {TOKEN[:4]}", "killed at ***"),
        ([TOKEN], f"ends with {TOKEN[:3]}", f"ends with {TOKEN[:3]}"),
    ],
)
def test_what_is_masked(values: list[str], text: str, expected: str) -> None:
    assert mask_text(text, values) == expected


@pytest.mark.parametrize("size", [1, 2, 3, 100])
def test_a_short_value_is_masked_only_as_a_whole_word(size: int) -> None:
    text = b"1234 etl:1234@db 51234 12345 1234\n"
    masker = Masker(["1234"])
    output = b"".join(masker.feed(text[at : at + size]) for at in range(0, len(text), size))
    assert output + masker.finish() == b"*** etl:***@db 51234 12345 ***\n"


@pytest.mark.parametrize("name", ["DB_PASSWORD", "PGPASSWORD", "db_pass", "dbPass", "PIN", "MYSQL_PWD", "X_API_KEY"])
def test_a_credential_is_masked_from_four_characters(name: str) -> None:
    assert maskable([(name, "abcd"), (name, "abc"), (name, "")]) == ("abcd",)


@pytest.mark.parametrize("name", ["SHIPPING", "AUTHOR", "TOKEN_TTL", "USE_AUTH", "SORT_KEY", "BYPASS", "SPIN"])
def test_another_secret_is_masked_from_eight(name: str) -> None:
    assert maskable([(name, "abcdefg"), (name, "abcdefgh")]) == ("abcdefgh",)


ODD = 'it\'s+a/"schlüssel"\\ ='


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"/v1?{urlencode({'key': ODD, 'page': 2})}", "/v1?key=***&page=2"),
        (f"{quote(ODD)} {quote(ODD, safe='')}", "*** ***"),
        (f"{json.dumps([ODD])} {json.dumps([ODD], ensure_ascii=False)}", '["***"] ["***"]'),
        (repr({"KEY": ODD, "raw": ODD.encode()}), "{'KEY': '***', 'raw': b'***'}"),
        ("+ login 'it'\\''s+a/\"schlüssel\"\\ ='", "+ login '***'"),
        (f"<{base64.b64encode(ODD.encode()).decode()}>", "<***>"),
    ],
)
def test_the_common_encodings_of_a_secret_are_masked(text: str, expected: str) -> None:
    assert mask_text(text, [ODD]) == expected


@pytest.mark.parametrize(("user", "expected"), [("me", "bWU6***"), ("etl", "ZXRsOn***"), ("load", "bG9hZDp***Q==")])
def test_a_password_is_masked_in_a_header_for_basic_authentication(user: str, expected: str) -> None:
    assert mask_text(base64.b64encode(f"{user}:{TOKEN}".encode()).decode() + "\n", [TOKEN]) == expected + "\n"


@pytest.mark.parametrize(
    "value",
    [
        "postgresql://reporting:made%40up%20word@warehouse/shop",
        "https://warehouse/shop?user=reporting&access_token=made%40up%20word&page=2",
        "host=warehouse user=reporting password='made@up word'",
        "Server=warehouse;UID=reporting;PWD={made@up word};",
        json.dumps({"user": "reporting", "host": "warehouse", "login": {"clientSecret": "made@up word"}}),
    ],
)
def test_a_credential_inside_a_secret_is_masked_alone_and_the_other_parts_are_not(value: str) -> None:
    assert (
        mask_text("reporting, warehouse: made@up word, made%40up%20word.", [value]) == "reporting, warehouse: ***, ***."
    )


def test_the_key_of_a_key_file_is_masked_in_the_environment_and_after_parsing() -> None:
    file = json.dumps({"type": "service_account", "private_key": PEM}, indent=2)
    assert mask_text(repr({"KEY": file}), [file]) == "{'KEY': '***'}"
    assert mask_text(repr(json.loads(file)), [file]) == "{'type': 'service_account', 'private_key': '***\\n'}"
    assert mask_text(PEM, [file]) == "***\n" * 4


def test_a_value_of_very_many_credentials_costs_few_searches_p12() -> None:
    value = ";".join(f"key=credential{number}" for number in range(20 * PARTS_MAX))
    assert len(sought_texts([value])) < 8 * PARTS_MAX


def test_only_what_may_still_become_a_secret_is_held_back() -> None:
    masker = Masker([TOKEN, PEM])
    assert masker.feed(b"50 % done") == b"50 % done"
    assert masker.feed(b" " + TOKEN[:5].encode()) == b" "
    assert masker.feed(b"\n") == TOKEN[:5].encode() + b"\n"
    assert masker.feed(TOKEN.encode()) == b"***"
    results = [masker.feed(line) for line in f"\n{PEM}".encode().splitlines(keepends=True)]
    assert results == [b"\n", b"***\n", b"***\n", b"", b"***\n***\n"]  # only the short line waits


def test_a_value_of_very_many_lines_costs_few_searches_and_is_still_masked_whole_p12() -> None:
    values = ["".join(f"line {number:04}\n" for number in range(3 * LINES_MAX)), PEM]
    assert LINES_MAX < len(sought_texts(values)) < LINES_MAX + 16 * len(values)
    assert mask_text(values[0], values) == "***\n" * 3 * LINES_MAX
    assert mask_text(PEM.splitlines()[1], values) == "***"


def test_long_input_takes_a_step_for_each_text_also_if_it_was_held_back_p12() -> None:
    values = [TOKEN, PEM, "a" * 2 * STEP_BYTES]
    masker, steps = Masker(values), len(sought_texts(values)) + 1
    chunks = (b"a" * STEP_BYTES, b"a", b"\n", b"short\n")
    assert [len(list(masker.feed_in_steps(chunk))) for chunk in chunks] == [1, steps, steps, 1]


def test_an_endless_run_of_a_secret_is_not_kept_p12() -> None:
    masker = Masker(["a" * 65_536])
    assert b"".join(masker.feed(b"a" * 50_000) for _ in range(40)) == b"***"
    assert len(masker._tail) < 65_536
    assert masker.feed(b"\n") + masker.finish() == b"\n"


@pytest.mark.parametrize("escaped", ['Xy7 ""a""&<b', "Xy7 &quot;a&quot;&amp;&lt;b", 'Xy7 "a"&amp;&lt;b'])
def test_a_secret_is_masked_in_csv_and_html(escaped: str) -> None:
    assert mask_text(f"1,{escaped},2", ['Xy7 "a"&<b']) == "1,***,2"
