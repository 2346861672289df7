"""The parser for stored audit entries."""

import pytest

from agent.runtable.rows.audit import CLOSING_NOTES, Audit, closing_actions, escape_note


def entry(what):
    return Audit(0, "ann", "a1", what)


@pytest.mark.parametrize(
    ("what", "action", "argument", "instance", "reason"),
    [
        ("cancel", "cancel", "", "", ""),
        ("cancel: as agreed", "cancel", "as agreed", "", "as agreed"),
        ("cancel, assumed stopped: gone", "cancel", "assumed stopped: gone", "", "gone"),
        ("cancel, as b ran (overlap: x)", "cancel", "as b ran (overlap: x)", "", "b ran (overlap: x)"),
        ("mark load failed: bad rows", "mark", "failed: bad rows", "load", "bad rows"),
        ("mark all failed", "mark", "failed", "all", ""),
        ("mark all unfinished failed", "mark", "all unfinished failed", "", ""),
        ("mark success: it is there", "mark", "success: it is there", "", "it is there"),
        ("decide check Approve: fine", "decide", "Approve: fine", "check", "fine"),
        ("run: note: dismissed: x", "run", "note: dismissed: x", "", "note: dismissed: x"),
        ("note: cancel: it", "note", "cancel: it", "", ""),
        ("note: dismissed: a test", "event_dismissed", "a test", "", ""),
        ("note: retried as run 7", "event_repeated", "7", "", ""),
        ("note: the task that started this run has got its result", "event_awaited", "", "", ""),
        ("note: callback dismissed: known", "callback_dismissed", "known", "", ""),
    ],
)
def test_stored_entries_are_split_into_their_parts(what, action, argument, instance, reason):
    assert entry(what).parse() == (action, argument, instance, reason)
    assert entry(what).text == what


@pytest.mark.parametrize("prefix", ["", *CLOSING_NOTES.values()])
def test_an_operators_note_stays_a_note_and_is_shown_as_typed(prefix):
    stored = entry(f"note: {escape_note(f'{prefix}x')}")
    assert (stored.parse().action, stored.text) == ("note", f"note: {prefix}x")


def test_a_dismissal_survives_notes_but_not_a_retry():
    audit = [entry("note: dismissed: x"), entry("note: seen")]
    assert closing_actions(audit) == {"event_dismissed"}
    assert closing_actions([*audit, entry("retry load")]) == set()
