"""A stored job's attempts end as they did: background processes are ignored, and any artifact is masked."""

from agent.migrations.old_defaults import changes_of, spelled_out
from tests.migrations.jobs import SQL, stored

SHELL = {"task": {"name": "shell", "config": {"SCRIPT": "true"}}}


def allowed(keys, lacking=("level",)):
    return {*(spelled_out(stored(keys, lacking=lacking)).job.allow or ())}


def test_only_a_stored_job_with_its_own_code_may_leave_processes():
    assert "background_processes" in allowed(SHELL) - allowed(SQL) - allowed(SHELL, lacking=())


def test_a_stored_job_discards_its_files_and_is_listed_unless_it_calls_them_scratch():
    def discards(keys, lacking=("level",)):
        return bool(spelled_out(stored(keys, lacking=lacking)).discards_files)

    scratch = SHELL | {"allow": ["new_files"]}
    assert all(map(discards, (SHELL, scratch | {"files": ["data"]})))
    assert not any((*map(discards, (SQL, scratch, SHELL | {"workdir": "shared"})), discards(SHELL, lacking=())))


def test_only_a_stored_job_with_artifacts_gets_them_masked():
    keeps = SHELL | {"artifacts": ["*.csv"]}
    assert "masked_artifacts" in allowed(keeps) - allowed(SHELL) - allowed(keeps, lacking=())


def test_a_job_that_allows_masked_artifacts_does_not_change():
    bundle = stored(SQL | {"artifacts": ["*.csv"], "allow": ["masked_artifacts"]}, lacking=("level",))
    assert changes_of(bundle) == []
