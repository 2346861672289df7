"""Everything that a DAG can ask of Airflow is classified, so that a new version cannot add something unnoticed.

To support a new version, add it to `RELEASES` and run this file. Each failure lists the names to look into.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections import Counter
from pathlib import Path
from typing import Final

import pytest

from agent.plugins.programs.airflow import responses
from agent.project.airflow import findings
from tests.e2e.dags.dag_project import NEWEST, VERSIONS, DagProject
from tests.framework.selection import ROOT

pytestmark = pytest.mark.timeout(1800)

SUPPORTED: Final = "works as in Airflow"
WARNED: Final = "ignored, with a warning at apply"
REJECTED: Final = "prime rejects the DAG, or fails the task with a message"
DOCUMENTED: Final = "differs in a way that the reference describes"
UNUSED: Final = "matters only to Airflow's own services and UI"

CLASSIFIED: Final = {
    "message": {
        SUPPORTED: """
            AwaitInputTask ClearAssetStateStoreByName ClearAssetStateStoreByUri ClearTaskStateStore
            CreateHITLDetailPayload DeferTask DeleteAssetStateStoreByName DeleteAssetStateStoreByUri
            DeleteTaskStateStore DeleteVariable DeleteXCom GetAssetByName GetAssetByUri GetAssetEventByAsset
            GetAssetEventByAssetAlias GetAssetStateStoreByName
            GetAssetStateStoreByUri GetAssetsByAlias GetConnection GetDRCount GetDag GetDagRun GetDagRunState
            GetNumberXComs GetPrevSuccessfulDagRun GetPreviousDagRun GetPreviousTI GetTICount GetTaskBreadcrumbs
            GetTaskRescheduleStartDate GetTaskStateStore GetTaskStates GetVariable GetXCom GetXComCount
            GetXComSequenceItem GetXComSequenceSlice PutVariable RescheduleTask ResendLoggingFD RetryTask
            SetAssetStateStoreByName SetAssetStateStoreByUri SetExecutionTimeout SetTaskStateStore SetXCom
            SkipDownstreamTasks SucceedTask TaskState TriggerDagRun UpdateDagRunNote ValidateInletsAndOutlets
        """,
        REJECTED: "GetHITLDetailResponse GetVariableKeys UpdateHITLDetail",
        UNUSED: "MaskSecret SetRenderedFields SetRenderedMapIndex",
    },
    "context field": {
        SUPPORTED: """
            dag_run dag_run.conf dag_run.consumed_asset_events dag_run.dag_id dag_run.data_interval_end
            dag_run.data_interval_start dag_run.end_date dag_run.logical_date dag_run.run_after dag_run.run_id
            dag_run.run_type dag_run.start_date dag_run.state expanded_ti_count loop max_tries next_kwargs next_method
            should_retry start_date task_reschedule_count dag_run.partition_date dag_run.partition_key
            first_task_reschedule_start_date
        """,  # without the last one, the task sends GetTaskRescheduleStartDate
        WARNED: "arg_bindings",  # of @task.stub
        DOCUMENTED: "dag_run.clear_number dag_run.note dag_run.team_name dag_run.triggering_user_name",
        UNUSED: "connections multi_team variables xcom_keys_to_clear",
    },
    "DAG argument": {
        SUPPORTED: """
            allowed_run_types auto_register catchup concurrency dag_id dagrun_timeout deadline default_args description
            end_date is_paused_upon_creation jinja_environment_kwargs max_active_runs max_active_tasks
            max_consecutive_failed_dag_runs on_failure_callback on_success_callback params
            render_template_as_native_obj schedule schedule_interval start_date tags task_group template_searchpath
            template_undefined timetable user_defined_filters user_defined_macros
        """,
        WARNED: "access_control fail_fast fail_stop sla_miss_callback",
        DOCUMENTED: "disable_bundle_versioning rerun_with_latest_version",
        UNUSED: "dag_display_name default_view doc_md full_filepath orientation owner_links",
    },
    "task argument": {
        SUPPORTED: """
            allow_nested_operators dag default_args depends_on_past do_xcom_push email email_on_failure email_on_retry
            execution_timeout inlets logger_name max_active_tis_per_dag max_active_tis_per_dagrun max_retry_delay
            multiple_outputs on_execute_callback on_failure_callback on_retry_callback on_skipped_callback
            on_success_callback outlets owner params pool pool_slots post_execute pre_execute priority_weight queue
            render_template_as_native_obj retries retry_delay retry_exponential_backoff retry_policy task_concurrency
            task_group task_id trigger_rule wait_for_downstream end_date run_as_user start_date
        """,
        WARNED: "executor executor_config sla wait_for_past_depends_before_skipping",
        DOCUMENTED: "ignore_first_depends_on_past resources weight_rule",
        UNUSED: "doc doc_json doc_md doc_rst doc_yaml map_index_template task_display_name",
    },
    "timetable": {
        SUPPORTED: """
            AssetOrTimeSchedule AssetTriggeredTimetable CronDataIntervalTimetable CronTriggerTimetable
            DatasetOrTimeSchedule DatasetTriggeredTimetable DeltaDataIntervalTimetable DeltaTriggerTimetable
            ContinuousTimetable EventsTimetable MultipleCronTriggerTimetable NullTimetable OnceTimetable
            CronPartitionTimetable PartitionedAssetTimetable PartitionedAtRuntime
        """,
        REJECTED: "AssetAndTimeSchedule",
    },
    "timetable argument": {
        SUPPORTED: """
            assets cron datasets delta event_dates expression interval presorted restrict_to_events timetable timezone
            default_partition_mapper key_format partition_mapper_config run_offset
        """,
        WARNED: "batch_asset_events",
        DOCUMENTED: "run_immediately",
        UNUSED: "description",
    },
}


def names(kind: str, *classes: str) -> list[str]:
    """Return the names of one kind in some classes, or in all."""
    return [name for one in classes or CLASSIFIED[kind] for name in CLASSIFIED[kind].get(one, "").split()]


@pytest.mark.parametrize("version", sorted({*VERSIONS, NEWEST}))
def test_every_message_context_field_and_argument_of_airflow_is_classified(tmp_path: Path, version: str) -> None:
    python = DagProject(tmp_path, None, version, []).python()
    command = [python, "-I", Path(__file__).with_name("surface.py"), result := tmp_path / "surface.json"]
    subprocess.run(command, env=os.environ | {"AIRFLOW_HOME": str(tmp_path / "home")}, check=True)
    found = json.loads(result.read_text())
    assert all(found.values())
    assert sorted({f"{kind} {name}" for kind in found for name in found[kind] if name not in names(kind)}) == []


def test_the_classes_agree_with_the_code_and_the_reference() -> None:
    for kind in CLASSIFIED:
        assert [name for name, count in Counter(names(kind)).items() if count > 1] == []
    handled = {*responses._HANDLERS, "ResendLoggingFD", "SetExecutionTimeout"}  # the stand-in answers these itself
    assert handled.intersection(names("message")) == {*names("message", SUPPORTED)}
    assert {*responses._WITHOUT_EFFECT} == {*names("message", UNUSED)}
    warned = {name for kind in CLASSIFIED if kind.endswith("argument") for name in names(kind, WARNED)}
    assert warned <= findings._CURES.keys()
    reference = (ROOT.parent / "docs/reference/airflow.md").read_text()
    assert [name for kind in CLASSIFIED for name in names(kind, DOCUMENTED) if f"`{name}`" not in reference] == []
