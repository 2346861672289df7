"""The bootstrap protocol: N agents of one list agree to found exactly one cluster. No I/O.

Every agent gets the same list of addresses and the same N, more than half of the list's length. N agents of the list
promise each other one set of founders. An agent that knows that all of them have promised it begins its log with that
set, so all of them begin with the same one.

The rules, and why at most one set of a list is ever complete (promised by all of its members):

1. An agent promises one set at a time, of N entries of its list, itself included. The promise is on its disk before it
   is sent.
2. To *refuse* a set means never to promise it. An agent does not refuse a set that it has promised.
3. An agent withdraws a promise only when a member of that set has refused it. The first agent to refuse a set has never
   promised it and never will. So the set cannot become complete, and old promises of it do no harm.
4. Two sets of more than half of one list share an entry. Its agent cannot have promised both: if one set is complete,
   it was never withdrawn. So an agent may join a cluster that was founded by another set than its promised one. If the
   cluster was founded by its promised set, all members have promised it. Then the agent founds the same cluster,
   however often it was restarted.

Sets are numbered. An agent refuses by number: every set up to `Record.refused_to` except the one it has promised. So
the record stays small, and founders whose set was refused try again under a higher number.

Assumption: an address belongs to one agent. An agent that loses its disk loses its promise, and returns as another
agent. Two sets share at least 2N - len(list) entries, and one of those must have kept its disk. N = len(list) tolerates
the most lost disks. Agents whose release, list or N differ promise each other nothing (`founding_hash`).

Who makes a set: of the N lowest reachable agents, the lowest one without a promise, when they have been the same for a
moment. Every other agent promises the least set that another agent has promised, if it can reach all members. So
usually there is one set, and no promise is withdrawn. If a promised set does not become complete and another one could,
its members are asked to refuse it.

How a driver uses it (`f` is the BootstrapProtocol, times in milliseconds of any clock that does not go back):

    f = BootstrapProtocol(me, join, expect, promises.record, jitter=random.randrange, member=None or Membership(...))

    every TICK_MS        f.step(Tick({entry: addresses it resolves to now, () if to none}), now_ms)
    response received    f.step(ResponseReceived(address, state), now_ms). Without a response: nothing
    request received     f.step(RequestReceived(request), now_ms), carry out the actions, then respond with `f.state`

    SendRequest(address, request)      send it without blocking the ticks; a response after ALIVE_MS is worthless
    StoreRecord(record)                make it durable (`promises.py`), then f.step(RecordStored(), now_ms)
    FoundCluster(founders)             begin the log of `founders.cluster` with all founders as voters. Returned once
    JoinCluster(address, cluster, ...) ask that agent to accept this one. Returned by every tick until the Membership
    Report(message)                    log it for the operator
    Fail(message)                      stop the agent. No action follows

Hello, PromiseAsked and RefuseAsked are served to outsiders too, for as long as the agent runs. An agent with a log
passes `member` at once. Its ticks contact each entry until it has named a cluster, to find out whether it is another
one. So it ticks for a while after its start, not for ever. A promise in the file means that the agent must not found
alone, whatever its flags.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from agent.cluster.bootstrap.events import (
    Action,
    Event,
    Fail,
    FoundCluster,
    JoinCluster,
    Membership,
    RecordStored,
    Report,
    RequestReceived,
    ResponseReceived,
    SendRequest,
    StoreRecord,
    Tick,
)
from agent.cluster.bootstrap.messages import (
    FOUNDERS_MAX,
    AnyRequest,
    BootstrapState,
    Founder,
    FoundingSet,
    Hello,
    PromiseAsked,
    ReceivedState,
    Record,
    RefuseAsked,
    Responses,
    describe,
    founding_hash,
)
from agent.errors import ConfigError

TICK_MS: Final = 500
ALIVE_MS: Final = 5_000  # an agent that responded within this time is reachable
SETTLE_MS: Final = 1_000  # how long the same agents must be reachable before a set is made of them, plus jitter
PATIENCE_MS: Final = 30_000  # with an unreachable member


class BootstrapProtocol:
    """The state machine of one agent; see the module. Not thread-safe."""

    def __init__(
        self,
        me: Founder,
        join: Sequence[str],
        expect: int,
        record: Record,
        *,
        jitter: Callable[[int], int],
        membership: Membership | None = None,
    ) -> None:
        """Create a state machine.

        Args:
            me: this agent, with its address as in the list.
            expect: N; 0 means that this agent only joins.
            record: the record on its disk.
            jitter: returns a random integer from 0 to below its argument.

        Raises ConfigError for a list and N that cannot found, or that differ from those of this agent's promise.
        """
        self._me = me
        self._addresses = frozenset(join)
        self._expect = expect
        self._founding_hash = founding_hash(join, expect) if expect and me.address in self._addresses else ""
        self._record = record  # the durable record
        self._next: Record | None = None  # the record that is being stored
        self._membership = membership
        self._jitter = jitter
        self._responses = Responses()
        self._confirmed: set[Founder] = set()  # other members that have reported to have promised the same set
        self._choice: tuple[FoundingSet | None, int] = (None, 0)  # the set to make, and when
        self._first_tick_ms: int | None = None
        self._reported: dict[str, str] = {}
        self._failed = False
        if membership is None:
            self._check()

    def _check(self) -> None:
        least = len(self._addresses) // 2 + 1
        most = min(len(self._addresses), FOUNDERS_MAX)
        if self._expect and not least <= self._expect <= most:
            raise ConfigError(
                f"--bootstrap-expect {self._expect}: with {len(self._addresses)} addresses in --join, expected "
                f"{least} to {most}; half or fewer could form two separate clusters"
            )
        promised = self._record.promised
        if promised is not None and (self._record.founding != self._founding_hash or self._me not in promised.founders):
            raise ConfigError(
                "--join, --bootstrap-expect, or this agent's address or release has changed since it "
                f"agreed to form cluster {promised.cluster} with {describe(promised.founders)}; start it as before. "
                "If the cluster never formed, start them all with empty data directories instead"
            )

    @property
    def state(self) -> BootstrapState:
        """The response to every request: the durable state."""
        belongs = (
            (self._membership.cluster, self._membership.generation, self._membership.members)
            if self._membership
            else ()
        )
        return BootstrapState(self._me, self._founding_hash, self._record.promised, self._record.refused_to, *belongs)

    def step(self, event: Event, now_ms: int) -> list[Action]:
        """Process an event. Return the actions to carry out, in this order."""
        if self._failed:
            return []
        match event:
            case Tick():
                self._first_tick_ms = now_ms if self._first_tick_ms is None else self._first_tick_ms
                self._responses.renew(event.names)
                actions = self._decide(now_ms) + self._requests(now_ms)
            case ResponseReceived():
                actions = self._on_response(event.address, event.state, now_ms)
            case RequestReceived():
                actions = self._on_request(event.request, now_ms)
            case RecordStored():
                actions = self._on_stored(now_ms)
            case Membership():
                self._membership = event
                actions = []
        failures: list[Action] = [action for action in actions if isinstance(action, Fail)]
        self._failed = bool(failures)
        return failures or actions

    # -- events ------------------------------------------------------------------------------------------------------

    def _on_response(self, address: str, state: BootstrapState, now_ms: int) -> list[Action]:
        if state.me.id == self._me.id:
            return []  # another name of this agent, which counts once
        self._responses.received[address] = ReceivedState(state, now_ms)
        self._note_promise(state)
        entry = next((name for name, addresses in self._responses.names.items() if tuple(addresses) == (address,)), "")
        if not self._founding_hash or not entry or state.cluster:
            return []
        if state.founding != self._founding_hash:
            return self._report_mismatch(state.me)
        if state.me.address != entry:
            return self._report(
                entry, f"{entry} in --join is {describe([state.me])}; use the address that this agent advertises"
            )
        return []

    def _on_request(self, request: AnyRequest, now_ms: int) -> list[Action]:
        if isinstance(request, Hello) or not self._founding_hash or self._membership or self._next:
            return []
        if request.founding != self._founding_hash:
            return self._report_mismatch(request.me)
        founders = request.founders
        if not self._is_valid(founders) or self._me not in founders.founders or self.state.refuses(founders):
            return []
        if isinstance(request, PromiseAsked):
            least = min([*self._promised(now_ms), founders])
            return self._promise(founders) if least == founders and self._may_promise(founders, now_ms) else []
        return self._refuse(founders) if founders != self._record.promised else []

    def _on_stored(self, now_ms: int) -> list[Action]:
        assert self._next is not None, "nothing was to be stored"
        self._record, self._next = self._next, None
        self._confirmed.clear()
        for response in self._responses.received.values():
            self._note_promise(response.state)
        return self._requests(now_ms) if self._record.promised is not None else []

    def _note_promise(self, state: BootstrapState) -> None:
        promised = self._record.promised
        if promised is not None and state.promised == promised and state.me in promised.founders:
            self._confirmed.add(state.me)

    # -- decisions ---------------------------------------------------------------------------------------------------

    def _decide(self, now_ms: int) -> list[Action]:
        promised = self._record.promised
        clusters = {state.cluster for state in self._responses.members()}
        if self._membership is not None:
            clusters.add(self._membership.cluster)
        if promised is not None and self._is_complete(promised):
            clusters.add(promised.cluster)
        if len(clusters) > 1:
            own = f" (this one to {self._membership.cluster})" if self._membership else ""
            return [Fail(f"the agents in --join belong to different clusters: {', '.join(sorted(clusters))}{own}")]
        if self._membership is not None:
            return []
        if clusters:
            return self._enter(clusters.pop(), now_ms)
        if self._expect and not self._founding_hash:
            text = f"{self._me.address} is not in --join, so this agent is waiting for an existing cluster"
            return self._report("", text)
        if self._next is not None or not self._founding_hash:
            return []
        if promised is None:
            return self._agree(now_ms)
        return self._withdraw(promised) if self._is_refused(promised) else self._report_if_stuck(promised)

    def _enter(self, cluster: str, now_ms: int) -> list[Action]:
        """Enter a founded cluster: found it too if this agent promised its set, else join it (rule 4)."""
        promised = self._record.promised
        if promised is not None and promised.cluster == cluster:
            self._membership = Membership(cluster, 1, promised.founders)
            return [FoundCluster(promised)]
        for state in self._responses.members():
            if state.promised is not None and state.promised.cluster == cluster and self._me in state.promised.founders:
                text = "formed it with this agent, whose disk has no record of that; start with an empty data directory"
                return [Fail(f"cluster {cluster}: {describe([state.me])} has {text}")]
        alive = [
            (response.state.generation, response.at_ms, address)
            for address, response in self._responses.received.items()
            if response.state.cluster and now_ms - response.at_ms <= ALIVE_MS
        ]
        if not alive:
            return []
        generation, _at_ms, address = max(alive)
        return [JoinCluster(address, cluster, generation, self._responses.received[address].state.members)]

    def _agree(self, now_ms: int) -> list[Action]:
        """Promise the least set that can become complete. If there is none, make one."""
        promised = self._promised(now_ms)
        chosen = None if promised else self._new_set(now_ms)
        if chosen is None or chosen != self._choice[0]:
            self._choice = (chosen, now_ms + SETTLE_MS + self._jitter(SETTLE_MS))
        elif now_ms >= self._choice[1]:
            return self._promise(chosen)
        return self._promise(min(promised)) if promised and self._may_promise(min(promised), now_ms) else []

    def _report_if_stuck(self, promised: FoundingSet) -> list[Action]:
        """Report a promise that can neither be completed nor withdrawn (rule 3).

        All other members have promised and cannot refuse, but one lost its disk before it reported its promise.
        """
        replaced = set(self._responses.replaced(promised)) - self._confirmed
        if not replaced or {self._me, *self._confirmed, *replaced} != set(promised.founders):
            return []
        text = (
            f"this agent agreed to form cluster {promised.cluster} with agents that have lost their data: "
            f"{describe(sorted(replaced))}. If no agent in --join has formed it, start all agents that report this "
            "with empty data directories"
        )
        return self._report("stuck", text, stuck=True)

    # -- the record --------------------------------------------------------------------------------------------------

    def _promise(self, founders: FoundingSet) -> list[Action]:
        assert self._record.promised is None, "one set at a time"
        assert founders.number > self._record.refused_to, "a refusal is for ever"
        return self._store(Record(founders, self._record.refused_to, self._founding_hash))

    def _refuse(self, founders: FoundingSet) -> list[Action]:
        assert self._record.promised != founders, "what was promised is not refused"
        return self._store(Record(self._record.promised, founders.number, self._record.founding))

    def _withdraw(self, promised: FoundingSet) -> list[Action]:
        return self._store(Record(None, max(self._record.refused_to, promised.number)))

    def _store(self, record: Record) -> list[Action]:
        assert self._next is None, "one record at a time"
        self._next = record
        return [StoreRecord(record)]

    # -- queries -----------------------------------------------------------------------------------------------------

    def _is_complete(self, promised: FoundingSet) -> bool:
        return {self._me, *self._confirmed} == set(promised.founders)

    def _is_refused(self, promised: FoundingSet) -> bool:
        return self._responses.is_refused(promised)

    def _is_reachable(self, founder: Founder, now_ms: int, within_ms: int = ALIVE_MS) -> bool:
        received = self._responses.of(founder)
        return founder == self._me or (received is not None and now_ms - received.at_ms <= within_ms)

    def _is_valid(self, founders: FoundingSet) -> bool:
        """Whether a set has N different entries of the list, sorted by node."""
        members = founders.founders
        addresses = {founder.address for founder in members}
        ids = {founder.id for founder in members}
        nodes = [founder.node for founder in members]
        in_order = nodes == sorted(set(nodes))
        return len(members) == self._expect == len(ids) == len(addresses) and addresses <= self._addresses and in_order

    def _can_complete(self, founders: FoundingSet, now_ms: int) -> bool:
        """Whether all members of a set are reachable and none of them has refused it."""
        own = self._me in founders.founders and self.state.refuses(founders)
        return (
            all(self._is_reachable(founder, now_ms) for founder in founders.founders)
            and not own
            and not self._is_refused(founders)
        )

    def _may_promise(self, founders: FoundingSet, now_ms: int) -> bool:
        free = self._record.promised is None and not self._responses.members()
        one_address = len(self._responses.names.get(self._me.address, ())) <= 1
        return free and one_address and self._me in founders.founders and self._can_complete(founders, now_ms)

    def _candidates(self, now_ms: int) -> list[BootstrapState]:
        """Return the agents that could found, including this one: those without a promise first, then by node."""
        received = [response.state for entry in self._addresses if (response := self._responses.at(entry)) is not None]
        able = [state for state in received if state.founding == self._founding_hash and not state.cluster]
        alive = [state for state in able if self._is_reachable(state.me, now_ms)]
        return sorted([*alive, self.state], key=lambda state: (state.promised is not None, state.me.node))

    def _promised(self, now_ms: int) -> list[FoundingSet]:
        """Return the sets that others have promised and that can become complete."""
        promised = {state.promised for state in self._candidates(now_ms) if state.me != self._me} - {None}
        return [
            founders
            for founders in promised
            if founders and self._is_valid(founders) and self._can_complete(founders, now_ms)
        ]

    def _new_set(self, now_ms: int) -> FoundingSet | None:
        """Return the set that this agent would make.

        None if there are too few agents, or another one has to make it.
        """
        candidates = self._candidates(now_ms)
        numbers = [max(state.refused_to, state.promised.number if state.promised else 0) for state in candidates]
        chosen = [state.me for state in candidates][: self._expect]
        founders = FoundingSet(1 + max(numbers), tuple(sorted(chosen, key=lambda founder: founder.node)))
        is_ours = chosen[0] == self._me and self._is_valid(founders) and self._may_promise(founders, now_ms)
        return founders if is_ours else None

    def _should_withdraw(self, promised: FoundingSet, now_ms: int) -> bool:
        """Whether to leave our set: another one has priority, or ours lacks a member and another set is possible."""
        if any(founders < promised for founders in self._promised(now_ms)):
            return True
        began_ms = now_ms if self._first_tick_ms is None else self._first_tick_ms
        patient = now_ms - began_ms <= PATIENCE_MS
        silent = not patient and not all(
            self._is_reachable(founder, now_ms, PATIENCE_MS) for founder in promised.founders
        )
        return (silent or bool(self._responses.replaced(promised))) and len(self._candidates(now_ms)) >= self._expect

    # -- requests and reports ----------------------------------------------------------------------------------------

    def _requests(self, now_ms: int) -> list[Action]:
        """Return one request per address: members of our set are asked for what we need, others for their state."""
        promised = None if self._membership else self._record.promised
        withdraws = promised is not None and self._should_withdraw(promised, now_ms)
        requests: list[Action] = []
        for entry, address in sorted(
            {(entry, address) for entry, addresses in self._responses.names.items() for address in addresses}
        ):
            received = self._responses.received.get(address)
            request: AnyRequest = Hello(self._me, self._founding_hash)
            if entry == self._me.address or (self._membership and received and received.state.cluster):
                continue
            if promised is not None and received and received.state.me in {*promised.founders} - self._confirmed:
                request = (RefuseAsked if withdraws else PromiseAsked)(self._me, self._founding_hash, promised)
            requests.append(SendRequest(address, request))
        return requests

    def _report_mismatch(self, other: Founder) -> list[Action]:
        if other.address not in self._addresses:
            return []
        text = (
            f"was not started with this agent's --join and --bootstrap-expect {self._expect}, or runs another release"
        )
        return self._report(other.address, f"{describe([other])} {text}, so they cannot form a cluster together")

    def _report(self, what: str, message: str, *, stuck: bool = False) -> list[Action]:
        """Report a message unless it was the last one about the same thing.

        what: at most an entry of the list (P12).
        """
        if self._reported.get(what) == message:
            return []
        self._reported[what] = message
        return [Report(message, stuck)]
