"""The encoding of commands in the log, and their feature levels.

    command   level u8, 1 to 127 | msgpack          without the level, as in older logs: level 1

`decode` never raises. Bytes that cannot be decoded change nothing, on every replica alike.

The *feature level* of a command says which programs understand it. It is that of the release which added the command,
and never changes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Union

import msgspec

from agent.runtable import commands as c
from agent.runtable.rows.replay_rows import ReplayJob

# Every command, by the level that added it. The list is explicit, so that an archive does not learn later commands.
_ADDED: Final[dict[int, tuple[type[c.Command], ...]]] = {
    1: (
        c.Found,
        c.SetLimits,
        c.SetLeaseTerms,
        c.AgentUp,
        c.AgentLost,
        c.AgentDraining,
        c.AgentRemoved,
        c.PutProject,
        c.PutPlugins,
        c.PutJobs,
        c.DeleteJob,
        c.PutSecret,
        c.DeleteSecret,
        c.PutToken,
        c.DeleteToken,
        c.SubmitRun,
        c.Assign,
        c.InstanceStarted,
        c.InstanceEnded,
        c.CancelRun,
        c.ClearRun,
        c.MarkInstance,
        c.AdvanceTime,
        c.SubmitPipeline,
        c.CancelPipeline,
        c.ClearRuns,
        c.GateAnswered,
        c.ImportRun,
        c.CreateReplay,
        c.ReplayTicks,
        c.CancelReplay,
        c.ResumeReplay,
        c.Delivered,
        c.NotDelivered,
        c.RetryEvent,
        c.NextGeneration,
        c.Adopt,
        c.ResealSecret,
    ),
    2: (c.ApplyJobs,),
    3: (
        *(c.PutScheduledJobs, c.EnableSchedules, c.DisableSchedules, c.RenameJob, c.ScheduleTicks, c.TickOverdue),
        *(c.RepeatRun, c.MarkRun, c.NoteRun, c.SetPool, c.PutTestProject, c.DeleteTestProject),
    ),
    5: (c.DismissTicks, c.FoundStale, c.FillRecord, c.CreateRepair, c.RepairTick),
    7: (c.AcceptClock, c.ResumeCluster, c.AssumeStopped),
    9: (c.PutGrantedToken, c.PutAccess, c.StartSession, c.EndSessions),
    18: (c.AnnounceProblem, c.StartRepairTick, c.EndRepairPart),
    19: (c.SetSlot, c.RetryBlocked, c.SetKeptFolder, c.SubmitPausable),
    20: (c.PutState, c.Decide),
    21: (c.PutLedger, c.PutDoubts, c.DismissDoubts),
    22: (c.SubmitWithCode, c.SubmitCorrecting, c.DismissGaps),
    24: (c.StartRepairBatch,),
    25: (c.StartTriggered,),
    26: (
        c.EvictWorkspaces,
        c.PutStateRows,
    ),
    27: (c.RenewRequest, c.SaveFiles, c.Deploy),
}
LEVELS: Final = {command: level for level, added in _ADDED.items() for command in added}

if TYPE_CHECKING:
    AnyCommand = c.Command
else:
    AnyCommand = Union[*LEVELS]

_NO_LEVEL: Final = 0x80  # first bytes from here on begin a msgpack array

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)


def encode(command: AnyCommand) -> bytes:
    """Encode a command for the log."""
    return bytes((LEVELS[type(command)],)) + _encoder.encode(command)


def level_of(data: bytes) -> int:
    """Return the feature level of an encoded command, whether or not this program understands it."""
    return data[0] if data and data[0] < _NO_LEVEL else 1


def decode(data: bytes) -> AnyCommand | None:
    """Decode a command, or return None if the bytes are none.

    Every replica that knows its level gets the same result.
    """
    try:
        command = _decoder.decode(data if data and data[0] >= _NO_LEVEL else memoryview(data)[1:])
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:  # a ValidationError is a DecodeError
        return None
    return command if LEVELS[type(command)] == level_of(data) else None  # as in a program that knows no higher level


def run_of(job: ReplayJob) -> c.SubmitRun:
    """Return the `SubmitRun` from which the runs of a replay's job are made. `apply` accepts no replay without one."""
    run = decode(job.run)
    assert isinstance(run, c.SubmitRun)
    return run
