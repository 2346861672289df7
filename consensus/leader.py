"""The leader: accepts proposals, replicates them, commits what a quorum has stored (paper, 5.3, 5.4; thesis, 10.2)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from consensus import configuration
from consensus.configuration import ConfChange
from consensus.errors import Compacted, ConfigError, ProposalDropped, SnapshotTemporarilyUnavailable
from consensus.messages import NONE, Entry, EntryKind, Message, MessageType
from consensus.progress import Progress, ProgressState
from consensus.quorum import VoteResult
from consensus.ready import ReadState

if TYPE_CHECKING:
    from consensus.raft import Raft


def step(raft: Raft, message: Message) -> None:
    """Handle a message of this term or without a term. Raises ProposalDropped."""
    match message.type:
        case MessageType.PROPOSE:
            propose(raft, [(entry.kind, entry.data) for entry in message.entries])
            return
        case MessageType.READ_INDEX:
            _read(raft, message)
            return
    progress = raft.progress.get(message.sender)
    if progress is None:
        return  # it has been removed
    match message.type:
        case MessageType.APPEND_RESPONSE:
            progress.recent_active = True
            progress.unanswered_turns = 0
            if message.reject:
                _rejected(raft, progress, message)
            else:
                _acknowledged(raft, progress, message)
        case MessageType.HEARTBEAT_RESPONSE:
            _handle_heartbeat_response(raft, progress, message)
        case MessageType.TRANSFER_LEADER:
            _transfer(raft, progress, message.sender)


# -- time --------------------------------------------------------------------------------------------------------------


def tick(raft: Raft) -> None:
    """Handle one tick as leader: check the quorum, end a transfer that takes too long, send heartbeats."""
    raft.heartbeat_elapsed += 1
    if raft.election_elapsed >= raft.options.election_ticks:
        raft.election_elapsed = 0
        if raft.options.check_quorum and not _quorum_active(raft):
            raft.become_follower(raft.term, NONE)
            return
        raft.transferee = NONE
        raft.heartbeat_elapsed = raft.options.heartbeat_ticks  # the members count as inactive until they respond
    if raft.heartbeat_elapsed >= raft.options.heartbeat_ticks:
        raft.heartbeat_elapsed = 0
        broadcast_heartbeat(raft)
        for node in raft.turns.next_group():
            _take_turn(raft, node)
        leave_joint(raft)


def _quorum_active(raft: Raft) -> bool:
    """Return whether a quorum has responded since the last call (thesis, 6.2)."""
    active = {node: member.recent_active for node, member in raft.progress.items() if not member.is_learner}
    for node in raft.prompt:
        raft.progress[node].recent_active = False
    return raft.config.voters.vote_result(active) is VoteResult.WON


def broadcast_heartbeat(raft: Raft) -> None:
    """Send heartbeats to all members that are not delayed."""
    _send_heartbeats(raft, raft.prompt)


def _send_heartbeats(raft: Raft, nodes: Iterable[int]) -> None:
    """Send heartbeats with the commit index that each member may know and the pending read round."""
    context = raft.reads.round()
    for node in nodes:
        progress = raft.progress[node]
        # At most up to its known match: it may not have stored the entries above (paper, 5.3).
        progress.sent_commit = min(progress.match, raft.log.committed)
        raft.send(MessageType.HEARTBEAT, node, commit=progress.sent_commit, context=context)


# -- delayed learners --------------------------------------------------------------------------------------------------


def _take_turn(raft: Raft, node: int) -> None:
    """Serve a delayed learner. Like a voter, it has an election time-out to respond before it counts as inactive."""
    progress = raft.progress[node]
    silent_ticks = progress.unanswered_turns * raft.turns.heartbeats * raft.options.heartbeat_ticks
    if silent_ticks >= raft.options.election_ticks:
        progress.recent_active = False
    _serve(raft, node)
    progress.unanswered_turns += 1


def _serve(raft: Raft, node: int) -> None:
    """Send a delayed learner its entries, or else a heartbeat. A silent one gets both, as appends may be lost."""
    if not update_learner(raft, node) or raft.progress[node].unanswered_turns:
        _send_heartbeats(raft, [node])


def _serve_all(raft: Raft) -> None:
    for node in sorted(raft.turns.delayed):
        _serve(raft, node)


def update_learner(raft: Raft, node: int) -> bool:
    """Send a delayed learner all committed entries. Returns False if nothing was sent."""
    if node not in raft.turns.delayed:
        return False
    raft.progress[node].due_commit = raft.log.committed
    return _send_due(raft, node)


def _send_due(raft: Raft, node: int) -> bool:
    """Send appends until the learner can commit what is due. If its window fills up, its response resumes this."""
    progress = raft.progress[node]
    sent = False
    while min(progress.sent_commit, progress.next - 1) < progress.due_commit and send_append(raft, node):
        sent = True
    return sent


def _must_wait_for_snapshot(raft: Raft, node: int) -> bool:
    """Return whether too many transfers are in progress. The learner's next turn tries again."""
    pacing = raft.options.pacing
    if pacing is None or node not in raft.turns.delayed:
        return False
    transfers = sum(member.state is ProgressState.SNAPSHOT for member in raft.progress.values())
    return transfers >= pacing.snapshots_max


# -- proposals ---------------------------------------------------------------------------------------------------------


def propose(raft: Raft, proposals: Sequence[tuple[EntryKind, bytes]]) -> None:
    """Append proposals, all or none, and replicate them. Raises ProposalDropped.

    A change of the configuration that is not allowed now becomes an empty entry, so that its proposer sees the result
    in order.
    """
    if raft.id not in raft.progress:
        raise ProposalDropped("this leader was removed from the cluster; wait for the next one")
    if raft.transferee != NONE:
        raise ProposalDropped(f"leadership is being transferred to node {raft.transferee}")
    size = sum(len(data) for _kind, data in proposals)
    waiting = raft.uncommitted_bytes  # a single proposal of any size is accepted if no other is pending
    if waiting > 0 and size > 0 and waiting + size > raft.options.max_uncommitted_bytes:
        raise ProposalDropped(f"{waiting} bytes are not committed yet; try again")  # P12
    last = raft.log.last_index
    checked: list[tuple[EntryKind, bytes]] = []
    for index, (kind, data) in enumerate(proposals, last + 1):
        if kind is not EntryKind.CONF_CHANGE:
            checked.append((kind, data))
        elif _may_change(raft, data):
            _serve_all(raft)  # a learner that this change removes gets no further turn
            raft.pending_conf_index = index
            checked.append((kind, data))
        else:
            checked.append((EntryKind.NORMAL, b""))
    append(raft, checked)
    broadcast_append(raft)


def _may_change(raft: Raft, data: bytes) -> bool:
    """Return whether a change may be proposed: the one before is applied, and it fits the configuration.

    Changes that other leaders may have left in the log count as pending until they are applied. The bug of 2015, in
    which two leaders each change the last committed configuration (thesis, 4.1), cannot happen here. A change takes
    effect when it is applied. By then a quorum of the configuration before it has stored it, and with it the leader's
    whole log.
    """
    if raft.pending_conf_index > raft.log.applied:
        return False
    try:
        change = configuration.decode(data)
        configuration.apply_change(raft.config, change)
    except ConfigError:
        return False
    return bool(change.changes) or raft.config.joint


def leave_joint(raft: Raft) -> None:
    """Propose to leave a joint configuration with auto_leave, once it is applied.

    This is repeated with each heartbeat, because a transfer under way may have caused the proposal to be dropped.
    """
    if raft.config.auto_leave and raft.log.applied >= raft.pending_conf_index:
        with suppress(ProposalDropped):
            propose(raft, [(EntryKind.CONF_CHANGE, configuration.encode(ConfChange()))])


def append(raft: Raft, proposals: Sequence[tuple[EntryKind, bytes]]) -> None:
    """Append entries of this term to the log. They count for this node once they are stored."""
    last = raft.log.last_index
    entries = [Entry(raft.term, index, kind, data) for index, (kind, data) in enumerate(proposals, last + 1)]
    raft.uncommitted_bytes += sum(len(entry.data) for entry in entries)
    raft.log.append(entries)
    raft.send(MessageType.APPEND_RESPONSE, raft.id, index=entries[-1].index)


# -- replication -------------------------------------------------------------------------------------------------------


def announce(raft: Raft) -> None:
    """Send the first append of a term to all members, so that delayed learners also know the new leader at once."""
    for node in raft.others:
        send_append(raft, node)


def broadcast_append(raft: Raft) -> None:
    """Send the next entries and the commit index to all members that are not delayed."""
    for node in raft.prompt:
        send_append(raft, node)


def send_append(raft: Raft, node: int, *, if_empty: bool = True) -> bool:
    """Send a node the entries that it lacks, within its limits. Returns False if nothing was sent.

    if_empty: send an append even without entries, for its commit index.
    """
    progress = raft.progress[node]
    if not progress.may_send():
        return False
    log = raft.log
    before = progress.next - 1
    try:
        before_term = log.term(before)
        entries: Sequence[Entry] = ()
        if progress.state is not ProgressState.REPLICATE or not progress.inflights.full():
            entries = log.entries(progress.next, log.last_index + 1, raft.options.max_message_bytes)
    except Compacted:
        return _send_snapshot(raft, node, progress)
    if not entries and not if_empty:
        return False
    raft.send(
        MessageType.APPEND,
        node,
        index=before,
        log_term=before_term,
        entries=tuple(entries),
        commit=log.committed,
    )
    progress.sent(len(entries), sum(len(entry.data) for entry in entries))
    progress.sent_commit = log.committed
    return True


def _send_snapshot(raft: Raft, node: int, progress: Progress) -> bool:
    if not progress.recent_active:
        return False  # it may be gone, and a snapshot is too expensive to send in vain
    if _must_wait_for_snapshot(raft, node):
        return False
    try:
        snapshot = raft.log.snapshot or raft.options.storage.snapshot()
    except SnapshotTemporarilyUnavailable:
        return False
    state = snapshot.meta.conf_state
    if node not in {*state.voters, *state.learners, *state.voters_outgoing}:
        raft.snapshot_needed = True  # older than the node's membership: the node would refuse it for ever
        return False
    progress.become_snapshot(snapshot.meta.index)
    raft.send(MessageType.SNAPSHOT, node, snapshot=snapshot)
    return True


def try_commit(raft: Raft) -> bool:
    """Commit what a quorum has stored, if it is of this term. Returns False if nothing new was committed."""
    acked = {node: progress.match for node, progress in raft.progress.items()}
    return raft.log.try_commit(raft.config.voters.committed_index(acked), raft.term)


def adopt_config(raft: Raft) -> None:
    """Adapt to an applied change: a smaller quorum may have stored more, and a new member needs the log."""
    if try_commit(raft):
        broadcast_append(raft)
    else:
        for node in raft.prompt:
            send_append(raft, node, if_empty=False)
    _serve_all(raft)  # the rotation starts again, and learners must know that they are now delayed
    if raft.transferee not in raft.config.voters:
        raft.transferee = NONE


# -- responses ---------------------------------------------------------------------------------------------------------


def _rejected(raft: Raft, progress: Progress, message: Message) -> None:
    """Go back, because the logs do not match here (paper, 5.3). The hints of both sides skip whole terms."""
    meet = message.reject_hint
    if message.log_term > 0:
        meet, _term = raft.log.find_conflict_by_term(message.reject_hint, message.log_term)
    if progress.rejected(message.index, meet):
        if progress.state is ProgressState.REPLICATE:
            progress.become_probe()
        send_append(raft, message.sender)


def _acknowledged(raft: Raft, progress: Progress, message: Message) -> None:
    node = message.sender
    advanced = progress.acknowledged(message.index)
    # A probe at the known match also counts: it shows that the logs still match and nothing was lost.
    if not advanced and not (progress.match == message.index and progress.state is ProgressState.PROBE):
        return
    if progress.state is ProgressState.PROBE:
        progress.become_replicate()
    elif progress.state is ProgressState.SNAPSHOT:
        # By the snapshot or otherwise, the node has reached entries that this log still has.
        if progress.match + 1 >= raft.log.first_index:
            progress.become_replicate()
    else:
        progress.inflights.free_up_to(message.index)

    if node in raft.turns.delayed:
        _send_due(raft, node)
        return
    if try_commit(raft):
        _release_early_reads(raft)
        broadcast_append(raft)
    elif node != raft.id and progress.needs_commit(raft.log.committed):
        send_append(raft, node)
    if node == raft.id:
        return
    while send_append(raft, node, if_empty=False):
        pass  # there may be room for several messages now
    if node == raft.transferee and progress.match == raft.log.last_index:
        raft.send(MessageType.TIMEOUT_NOW, node)


def _handle_heartbeat_response(raft: Raft, progress: Progress, message: Message) -> None:
    progress.recent_active = True
    progress.unanswered_turns = 0
    progress.paused = False  # an append or its response may have been lost
    if progress.match < raft.log.last_index or progress.state is ProgressState.PROBE:
        send_append(raft, message.sender)
    if message.context:
        raft.reads.answered(message.sender, message.context)
        _answer_confirmed_reads(raft)


# -- reads -------------------------------------------------------------------------------------------------------------


def _read(raft: Raft, message: Message) -> None:
    """Begin a read (thesis, 6.4). Before an entry of this term is committed, the commit index may be outdated."""
    if raft.log.term(raft.log.committed) != raft.term:
        raft.early_reads.append(message)
    elif raft.config.singleton:
        _answer_read(raft, message, raft.log.committed)
    else:
        raft.reads.add(message, raft.log.committed)
        raft.reads.answered(raft.id, raft.reads.round())
        _begin_read_round(raft)


def _begin_read_round(raft: Raft) -> None:
    if raft.options.pacing is None:
        broadcast_heartbeat(raft)
    else:
        _send_heartbeats(raft, (node for node in raft.prompt if node in raft.config.voters))
        _answer_confirmed_reads(raft)  # the only voter of a joint configuration gets no response


def _answer_confirmed_reads(raft: Raft) -> None:
    for request, index in raft.reads.confirm(raft.config.voters):
        _answer_read(raft, request, index)


def _release_early_reads(raft: Raft) -> None:
    reads, raft.early_reads = raft.early_reads, []
    for message in reads:
        _read(raft, message)


def _answer_read(raft: Raft, request: Message, index: int) -> None:
    if request.sender in (NONE, raft.id):
        raft.read_states.append(ReadState(index, request.context))
    else:
        update_learner(raft, request.sender)
        raft.send(MessageType.READ_INDEX_RESPONSE, request.sender, index=index, context=request.context)


# -- transfer ----------------------------------------------------------------------------------------------------------


def _transfer(raft: Raft, progress: Progress, node: int) -> None:
    """Transfer leadership to a voter (thesis, 3.10): update its log, then make it campaign at once."""
    if progress.is_learner or raft.transferee == node:
        return
    raft.transferee = NONE
    if node == raft.id:
        return
    raft.election_elapsed = 0  # the transfer has one election time-out; after that, proposals are accepted again
    raft.transferee = node
    if progress.match == raft.log.last_index:
        raft.send(MessageType.TIMEOUT_NOW, node)
    else:
        send_append(raft, node)


# -- reports of the driver ---------------------------------------------------------------------------------------------


def report_unreachable(raft: Raft, node: int) -> None:
    """Handle a message to the node that was certainly lost. Other appends in flight may be lost too."""
    progress = raft.progress.get(node)
    if progress is not None and progress.state is ProgressState.REPLICATE:
        progress.become_probe()


def report_snapshot(raft: Raft, node: int, *, ok: bool) -> None:
    """Handle the end of a snapshot's transfer. In both cases the node's next response decides how to continue."""
    progress = raft.progress.get(node)
    if progress is None or progress.state is not ProgressState.SNAPSHOT:
        return
    if not ok:
        progress.pending_snapshot = 0
    progress.become_probe()
    progress.paused = True
