"""A live project moves to an edition one job at a time. Nothing is loaded again, becomes stale or sends an alert."""

from __future__ import annotations

import json

import pytest

from tests.cli.terminal import prime
from tests.e2e.endpoint import taking
from tests.framework.waiting import until
from tests.plugins.attempts import write

PROJECT = {"version": 1, "project": {"name": "editions"}, "namespaces": [{"name": "n", "job": {"path": "jobs"}}]}
YEAR = {"start_date": "2023-01-01", "end_date": "2024-01-01"}


def jobs_in(data):
    def shell(script, **keys):
        return {"name": "shell", "config": {"SCRIPT": script}, **keys}

    return {
        "load": {
            "schedule": YEAR | {"interval": "0 2 * * *"},
            "behavior": {"needs_ticks": "all", "on_stale": "run", "batch_size": 100},
            "task": shell(f'echo "$START_DATE $END_DATE" >> {data}/load', window={"size": "1d"}),
        },
        "report": {
            "schedule": YEAR | {"interval": "0 3 1 * *"},
            "behavior": {"needs_ticks": "all", "on_stale": "run"},
            "dependencies": [{"job": "load"}],
            "task": shell(f'echo "$START_DATE" >> {data}/report', window={"size": "1M"}),
        },
        "inbox": {
            "trigger": {"files": {"pattern": f"{data}/drop/*.csv", "every": "1s", "settle": "0s"}},
            "task": shell(f"cat {{{{ shellQuote .params.event.path }}}} >> {data}/inbox"),
        },
        "bill": {
            "trigger": {"success": ["inbox"]},
            "steps": {
                "wait": {"task": "shell", "config": {"SCRIPT": f"until [ -e {data}/go ]; do sleep 0.2; done"}},
                "send": {
                    "task": "shell",
                    "after": ["wait"],
                    "config": {"SCRIPT": f'echo "$(basename "$PWD") ${{JOB_NAME:-unset}}" >> {data}/bill'},
                },
            },
        },
    }


class Project:
    def __init__(self, three, root, alerts_url):
        self.three = three
        self.folder = root / "project"
        self.data = root / "data"
        (self.data / "drop").mkdir(parents=True)
        self.jobs = jobs_in(self.data)
        events = ("problem", "stale", "doubtful", "failure")
        alerts = {"webhook": [{"on": on, "endpoints": [{"url": alerts_url}]} for on in events]}
        defaults = {"version": 3, "owner": "tests", "behavior": alerts}
        write(self.folder, {"optimus.yaml": json.dumps(PROJECT), "jobs/this.yaml": json.dumps(defaults)})
        for name, keys in self.jobs.items():
            self.save(name, keys)

    def save(self, name, keys):
        write(self.folder, {f"jobs/{name}/job.yaml": json.dumps({"name": name, **keys})})

    def typed(self, *words, code=0):
        hosts = ",".join(member.url for member in self.three.members)
        done = prime(*words, "--host", hosts, folder=self.folder)
        assert done.code == code, done.out + done.err
        return done.out

    def drop(self, name):
        (self.data / name).write_text(f"{name}\n")
        (self.data / name).rename(self.data / "drop" / f"{name}.csv")

    def written(self, job):
        return (self.data / job).read_text().splitlines() if (self.data / job).exists() else []

    def runs(self, job, state):
        found = self.three.client().get("/api/v1/runs", project="editions", job=job, state=state, consistent=True)
        return [run["id"] for run in found["runs"]]

    def move(self, name):
        """Give a job the edition, and return the rules that its plan has named."""
        self.save(name, self.jobs[name] | {"edition": 2027})
        planned = json.loads(self.typed("job", "plan", "-o", "json", code=5))["jobs"]  # there are changes
        (changed,) = [job for job in planned if job["effect"] != "unchanged"]
        assert (changed["name"], changed["keeps_code"]) == (name, False)
        self.typed("job", "apply")
        self.typed("problems", "--strict", "-p", "editions")
        return {rule["name"] for rule in changed["rules"]}


@pytest.mark.timeout(600)
def test_a_project_with_a_watcher_a_running_run_and_a_year_of_history_adopts_an_edition(three, tmp_path):
    with taking() as alerts:
        alerts.opened.set()
        project = Project(three, tmp_path, alerts.url)
        project.typed("job", "apply")
        project.drop("first")
        project.typed("backfill", "load", "report", "--from", "2023-01-01", "--to", "2023-12-31", "--yes", "--wait")
        history = project.written("load"), project.written("report")
        assert (min(history[0])[:10], max(history[0])[11:], len(history[1])) == ("2023-01-01", "2024-01-01", 12)
        (running,) = until(lambda: project.runs("bill", "running"), "the first file is being billed")
        (watcher,) = project.runs("inbox--watch", "running")

        of_scripts = {"strict_shell", "starts_beside_files", "frees_variable_names"}
        assert project.move("load") == project.move("report") == of_scripts
        assert project.move("inbox") == of_scripts | {"strict_templates", "ignores_temporary_files"}
        assert project.move("bill") == of_scripts | {"serial_success_runs"}

        until(lambda: set(project.runs("inbox--watch", "running")) - {watcher}, "the watcher has restarted")
        project.drop("second")
        until(lambda: project.runs("bill", "queued"), "the next bill waits for the one that has the old rules")
        assert project.runs("bill", "running") == [running]
        (project.data / "go").touch()
        until(lambda: len(project.runs("bill", "success")) == 2, "both files are billed")
        assert project.written("bill") == ["1 bill", "in unset"]  # the first attempt's $JOB_DIR, then its `in/`
        project.typed("problems", "--strict", "-p", "editions")

        # The alert about this job shows that the leader has looked at all others since they moved.
        broken = {"schedule": {"start_date": "2024-01-02", "interval": "@once"}, "behavior": {"catch_up": True}}
        project.save("broken", broken | {"task": {"name": "shell", "config": {"SCRIPT": "false"}}})
        project.typed("job", "apply")
        until(lambda: any(body["event"] == "problem" for body in list(alerts.received)), "a real problem is reported")
        project.typed("job", "disable", "inbox", "--reason", "the story is over")
        assert {body["job"] for body in list(alerts.received)} == {"broken"}
        assert (project.written("load"), project.written("report")) == history
        assert project.written("inbox") == ["first", "second"]
