"""`prime cluster limits`: what the table may hold is seen and changed."""

from __future__ import annotations

from tests.cli.project import Prime


def test_limits_are_shown_beside_what_is_used_and_changed_by_name(ask: Prime) -> None:
    before = ask("cluster", "limits", "-o", "json").json()
    limits, storage, *_namespaces = ask("cluster", "limits").out.split("\n\n")
    assert "VALUES-MAX" in storage  # although stdout is no terminal
    rows = limits.splitlines()[1:]
    assert {row.split()[0] for row in rows} >= before["limits"].keys() - {"mask_secrets"}
    assert before["used"]["agents_max"] == 1
    changed = ask("cluster", "limits", "replay_percent=30", "bytes_max=512Mi", "finished_keep=720h").out
    assert ["bytes_max", "512Mi"] in [row.split()[:2] for row in changed.splitlines()]
    after = ask("cluster", "limits", "-o", "json").json()
    assert after["limits"] == {
        **before["limits"],
        "replay_percent": 30,
        "bytes_max": 512 * 2**20,
        "finished_keep": 30 * 86_400,
    }
    entry = after["audit"][-1]
    assert "replay_percent 50 -> 30" in entry["what"]
    assert f"{entry['who']} via {entry['via']} from 127.0.0.1: " in changed
    back = [f"{name}={before['limits'][name]}" for name in ("replay_percent", "bytes_max")]
    assert ask("cluster", "limits", *back, "finished_keep=8760h").code == 0


def test_masking_cannot_be_turned_off(ask: Prime) -> None:
    assert [ask("cluster", "limits", f"mask_secrets={word}").code for word in ("on", "off")] == [0, 4]
    assert ask("cluster", "limits", "-o", "json").json()["limits"]["mask_secrets"] is True


def test_what_is_no_limit_or_no_value_of_one_is_told_and_changes_nothing(ask: Prime) -> None:
    for text, words in {
        "held=3": "unknown limit 'held'; did you mean 'held_max'?",
        "held_max": "NAME=VALUE",
        "held_max=many": "a whole number",
        "bytes_max=1e999": "a size such as 512Mi",
        "mask_secrets=8": "expected on",
        "request_keep=24": "a duration such as 720h",
    }.items():
        done = ask("cluster", "limits", text)
        assert (done.code, words in done.err) == (2, True), done.err
    for text in ("held_max=0", "replay_percent=101", "request_keep=1h"):
        assert ask("cluster", "limits", "runs_max=9", text).code == 4
    assert ask("cluster", "limits", "-o", "json").json()["limits"]["runs_max"] == 50_000
