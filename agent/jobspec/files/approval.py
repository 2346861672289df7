"""The reader of the key `approval` of a task or a step."""

from __future__ import annotations

from datetime import timedelta

from msgspec import UNSET, UnsetType

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.instances import tasks_of, written_names
from agent.jobspec.jobspec import APPROVAL_WITHIN_S, ApprovalSpec, JobSpec
from agent.jobspec.timing import duration
from prime._contract import APPROVAL_OF, CHOICES_MAX, NAME_MAX


def read_approval(task: Reader) -> ApprovalSpec | UnsetType:
    """Read an approval. An empty value is an error, because the work would start unasked, or for anybody."""
    if not task.has("approval"):
        if "approval" in task.names():
            task.problem("approval", "is empty; write `approval: {}` to ask every operator, or remove the key")
        return UNSET
    reader = task.child("approval")
    by = reader.texts("by")
    names = tuple(dict.fromkeys(filter(None, map(str.strip, [by] if isinstance(by, str) else by))))
    if "by" in reader.names() and not 0 < len(names) <= CHOICES_MAX:
        cure = "remove the key to let any operator decide"
        reader.problem("by", f"expected 1 to {CHOICES_MAX} names, got {len(names)}; {cure}")
    if any("{{" in name for name in names):
        reader.problem("by", "cannot be a template; write each name as `prime access show` prints it")
    within_s = reader.duration("within", APPROVAL_WITHIN_S)
    approval = ApprovalSpec(text=reader.string("text", ""), by=names, within_s=within_s)
    reader.close({"timeout": "`within`"})
    return approval


def check_approvals(job: JobSpec, reader: Reader) -> None:
    """Report the approvals that do not fit the rest of their job."""
    approvals = {name: task.approval for name, task in tasks_of(job).items() if task.approval}
    taken = written_names(job) if approvals else ()
    for name, approval in approvals.items():
        task = reader.child("steps").child(name) if job.steps else reader.child("task")
        if APPROVAL_OF + name in taken:
            task.problem("approval", f"reserves the name {APPROVAL_OF}{name}; rename the step or hook that uses it")
        if len(APPROVAL_OF + name) > NAME_MAX:
            task.problem("approval", f"requires a step name of at most {NAME_MAX - len(APPROVAL_OF)} characters")
        if approval.within_s >= job.behavior.timeout_s:
            wait, limit = (duration.format(timedelta(seconds=s)) for s in (approval.within_s, job.behavior.timeout_s))
            message = f"the approval waits for {wait}, but the run times out after {limit}"
            task.child("approval").problem("within", f"{message}; set a shorter `within`, or a longer behavior.timeout")
