"""The message for a run whose file has changed."""

from agent.jobspec.changed_files import changed_message
from agent.service.context import one_line
from prime._file_warnings import shown


def test_it_is_a_valid_reason_for_a_mark_whatever_the_path():
    message = changed_message(shown("s3://drop/" + "é\n" * 5000))
    assert one_line(message) == message
