"""The messages of attempts and instances that have a code, and therefore a display text.

A stored message is replicated, hashed into problem IDs and matched by scripts, so its wording is fixed. The code beside
it says which of prime's own messages it is. Text without a code, such as a task's error or an executor's
report, is shown as written.
"""

from __future__ import annotations

from typing import Protocol

from agent.runtable.rows.base_row import FrozenRow
from agent.util.phrases import Phrase, Sentence


class Message(Phrase):
    """A message of an attempt or instance. Names and values are stored, so only the display text may change.

    Every placeholder must appear in the value. A code then holds nothing that its masked message does not.
    """

    # Combinations of other messages
    AS_WRITTEN = "{text}"
    BOTH = "{first}; {second}"
    ABOUT = "{subject}: {message}"

    # Steps, items and dependencies
    UPSTREAM_EXIT_CODE = (
        "exit code {code} means that a step before it has failed",
        "exit code {code} means that an upstream step failed",
    )
    NO_ITEMS = "its list has no values", "its list of items is empty"
    OTHER_DEPENDENCY = "another dependency of the run was not met", "another of the run's dependencies was not met"
    OVERTAKEN = "a later tick of the job is due", "the job's next scheduled run is due"

    # Job state
    UNSAVED_AFTER_FAILURE = (
        "the state stays, because {task} has not succeeded",
        "the job's state was not saved, because {task} has not succeeded",
    )
    UNSAVED_AFTER_SKIP = (
        "the state stays, because {task} was skipped",
        "the job's state was not saved, because {task} was skipped",
    )
    STATE_CHANGED = (
        "{writer} has changed the state since this run loaded version {version}; "
        "`prime run retry {run} --all` starts from the present state",
        "{writer} has changed the state since this run loaded version {version}; "
        "`prime run retry {run} --all` reruns the job with its current state",
    )
    STATE_NOT_LOADED = (
        "{hook} was marked, and has loaded nothing; use `prime run retry {run} --all`",
        "{hook} was marked manually, so it did not load the job's state; use `prime run retry {run} --all`",
    )

    # Approvals
    CANNOT_ASK = "its question cannot be asked: {error}", "cannot request approval: {error}"
    NOT_APPROVED = "nobody has approved it; a retry asks again", "not approved; retry the run to request approval again"
    APPROVAL_EXPIRED = (
        "nobody has decided in time; a retry asks again",
        "the approval request timed out; retry the run to send a new one",
    )
    APPROVAL_OUTDATED = (
        "the data of {job} has changed since the question; a repair asks again",
        "the data of {job} changed, so a repair must request approval again",
    )
    APPROVAL_NOT_NEEDED = "its step does not run again", "its step is not being rerun"

    # Return values
    VALUE_GONE = "its value is gone: {cause}", "its return value is unavailable: {cause}"
    NO_RETURN = "its process has ended without returning one", "the process exited without returning a value"
    INPUT_IMPORTED = (
        "{what} was imported, and has no outputs; replay it",
        "{what} was imported, and has no outputs; reload it with `prime backfill --again`",
    )
    INPUT_MARKED = (
        "{what} was marked as successful, and has no outputs; replay it",
        "{what} was marked as successful, and has no outputs; reload it with `prime backfill --again`",
    )
    INPUT_WITHOUT_RUN = (
        "{what} has no run; replay that tick, or run this job with --upstream",
        "{what} has no run; load it with `prime backfill --again`, or run this job with --upstream",
    )
    INPUT_FORGOTTEN = (
        "the history has no run of {what}; replay that tick",
        "the history has no run of {what}; load it with `prime backfill --again`",
    )
    INPUT_UNFINISHED = (
        "{what} is {state}; run this job again when that has ended",
        "{what} is {state}; rerun this job after it finishes",
    )

    # Lost agents
    RESTORED = (
        "the cluster was restored or recovered, and this may have run since what is known here; "
        "`run retry` runs it again",
        "the cluster was restored or recovered, and this may already have run; use `prime run retry`",
    )
    LOST_BUT_RUNNING = (
        "the agent {agent} is lost, and the work goes on without it",
        "the agent {agent} is lost, but the task is still running",
    )
    LOST_MAYBE_RUNNING = (
        "the agent {agent} is lost, and the work may go on there",
        "the agent {agent} is lost, and the task may still be running there",
    )
    CLOSED_MAYBE_RUNNING = (
        "the agent {agent} was lost, and the work may go on there",
        "the agent {agent} was lost, and the task may still be running there",
    )
    LEASE_EXPIRED = (
        "the watchdog stopped it, because the agent's lease had ended while the agent was dead or cut off",
        "the watchdog stopped it, because its agent was down or unreachable for too long",
    )
    STOPPED_BEFORE_START = (
        "the agent ended before the start; nothing was started",
        "the agent stopped before it could start the task",
    )
    VANISHED = (
        "it had started, but its engine no longer has it",
        "the task started, but its executor can no longer find it",
    )
    REST_STOPPED = "{why}; whatever still ran of it was stopped", "{why}; its remaining processes were stopped"
    WORKSPACE_AGENT_LOST = (
        "the agent {agent} is lost or removed, and has the workspace; use `prime run retry`",
        "the agent {agent} holds the run's workspace, but was lost or removed; use `prime run retry`",
    )

    def coded(self, **facts: object) -> MessageCode:
        """Return the code of this message with the values of its placeholders. A fact can be another code."""
        stored = {name: fact if isinstance(fact, MessageCode) else str(fact) for name, fact in facts.items()}
        return MessageCode(self.name, stored)


class MessageCode(FrozenRow, frozen=True):
    """A `Message`, by its name, with the values of its placeholders. `str` returns the stored wording."""

    name: str
    facts: dict[str, str | MessageCode]

    def sentence(self) -> Sentence:
        """Return the message in each wording. Raises KeyError if this release does not know the name or its facts."""
        return Message[self.name].fill(**{name: sentence_of(fact) for name, fact in self.facts.items()})

    def __str__(self) -> str:
        """Return the stored wording."""
        return self.sentence().key


type AnyMessage = str | MessageCode
"""A message on its way to a row, which stores `str(message)` and `code_of(message)`."""


class HasMessage(Protocol):
    """An attempt, an instance, a notification or a worker's report."""

    @property
    def message(self) -> str:
        """The stored wording."""

    @property
    def message_code(self) -> MessageCode | None:
        """The code, if the message has one."""


def code_of(message: object, stored: str | None = None) -> MessageCode | None:
    """Return the code of a message, unless the text to store differs because it was masked, cut or extended."""
    if not isinstance(message, MessageCode):
        return None
    try:
        wording = str(message)
    except KeyError:  # a later release wrote it
        return None
    return message if stored in {None, wording} else None


def message_of(row: HasMessage) -> AnyMessage:
    """Return a row's message with its code, to copy it or to quote it in another message."""
    return code_of(row.message_code, row.message) or row.message


def message_in(error: Exception) -> AnyMessage:
    """Return the message of an exception, which may have been raised with a code as its argument."""
    first = error.args[0] if error.args else None
    return first if isinstance(first, MessageCode) else str(error)


def sentence_of(message: AnyMessage) -> Sentence:
    """Return a message in each wording."""
    return message.sentence() if isinstance(message, MessageCode) else Message.AS_WRITTEN.fill(text=message)


def display_text(row: HasMessage) -> str:
    """Return a row's message for people."""
    return sentence_of(message_of(row)).text


def joined(first: AnyMessage, second: AnyMessage) -> AnyMessage:
    """Return two messages as `first; second`. Either may be empty."""
    if not (first and second):
        return first or second
    return _plain_if_possible(Message.BOTH.coded(first=first, second=second))


def about(subject: AnyMessage, message: AnyMessage) -> AnyMessage:
    """Return `subject: message`, or only the subject if the message is empty."""
    return _plain_if_possible(Message.ABOUT.coded(subject=subject, message=message)) if message else subject


def _plain_if_possible(combined: MessageCode) -> AnyMessage:
    has_coded_part = any(isinstance(part, MessageCode) for part in combined.facts.values())
    return combined if has_coded_part else str(combined)
