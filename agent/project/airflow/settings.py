"""Which of Airflow's settings matter to tasks, and the warnings about a project's settings that have no effect."""

from __future__ import annotations

import configparser
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.guarded_secrets import is_sensitive
from agent.project.airflow.versions import AIRFLOW
from agent.util.text import listed
from prime._dag_contract import VARIABLE

CONFIG_FILE: Final = "airflow.cfg"
EXECUTOR: Final = "AIRFLOW__CORE__EXECUTOR"  # it has no effect, but DAGs read it to find out where they run
_OF_THE_IMAGE: Final = re.compile(
    r"_?AIRFLOW_(HOME|CONFIG|[UG]ID|PROJ_DIR|IMAGE_NAME|VERSION)|_\w*|(PRIME_|PIP_|UV_|PYTHON|ASTRO_|ASTRONOMER_)\w*"
    r"|PATH|HOME|USER|JAVA_HOME|SPARK_HOME|LD_LIBRARY_PATH|DEBIAN_FRONTEND|DUMB_INIT_SETSID"
    r"|EXECUTOR|LOAD_EX|DEFAULT_PASSWORD"  # of the local runner of MWAA
    r"|INSTALL|PACKAGES|REQUIREMENTS|IMAGE|VIRTUAL_ENV"  # the config of the task `airflow`
)
_OF_SERVICES: Final = re.compile(
    r"core|scheduler|operators|smtp|email|secrets|sensors|database|logging|metrics|traces|webserver|api|api_auth|fab"
    r"|cli|debug|celery\w*|kubernetes\w*|local_kubernetes_executor|dask|triggerer|dag_processor|execution_api|workers"
    r"|edge|admin|lineage|atlas|hive|kerberos|sentry|elasticsearch\w*|opensearch\w*|ldap|mesos|github_enterprise"
    r"|smart_sensor|datasets|assets|usage_data_collection|standard|common\.io|common_io|imap|openlineage|aws\w*"
    r"|azure\w*|providers\.\w+|astronomer|connection_test|state_store|profiling|sdk|callbacks|deadlines"
)
"""The sections of Airflow and its providers. Only the settings in `_DEFAULTS` matter there."""
_WITHHELD: Final = re.compile(
    r"(database|celery\w*)\..*|core\.(sql_alchemy\w+|(dags|plugins)_folder|load_examples|fernet_key)"  # prime's own
    r"|core\.(task_runner|database_access_isolation|(internal|execution)_api\w+)|dag_processor\.dag_bundle\w+"
    r"|(logging|azure_remote_logging|elasticsearch\w*|opensearch\w*)\..*|aws\.cloudwatch\w+"
    r"|(core|scheduler|webserver|api)\.(\w+_)?log(s|ging)?(_\w+)?"
    r"|(metrics|traces|sentry|usage_data_collection|astronomer)\..*|scheduler\.stat\w+"  # telemetry
    r"|(lineage|openlineage|atlas|datahub)\..*"
    r"|(fab|ldap|github_enterprise|api_auth|\w+_auth_manager)\..*|(core|api|webserver)\.\w*(auth|secret_key)\w*"
)
"""The captured settings that prime replaces, and those for logs, telemetry, lineage and server authentication."""
_DEFAULTS: Final = {
    "core.default_timezone": ("utc",),
    "core.default_task_retries": ("0",),
    "core.default_task_retry_delay": ("300",),
    "core.default_task_execution_timeout": (),
    "core.killed_task_cleanup_time": ("60",),
    "core.max_active_runs_per_dag": ("16",),
    "core.max_active_tasks_per_dag": ("16",),
    "core.max_consecutive_failed_dag_runs_per_dag": ("0",),
    "core.dag_run_conf_overrides_params": ("true",),
    "core.dag_discovery_safe_mode": ("true",),
    "core.dag_ignore_file_syntax": ("regexp", "glob"),
    "core.enable_xcom_pickling": ("false",),
    "core.allowed_deserialization_classes": ("airflow.*", r"airflow\..*"),
    "core.xcom_backend": ("airflow.models.xcom.basexcom", "airflow.sdk.execution_time.xcom.basexcom"),
    "dag_processor.dag_importer_configs": (),
    "scheduler.batch_asset_events": (),
    "scheduler.catchup_by_default": (),
    "scheduler.create_cron_data_intervals": (),
    "scheduler.create_delta_data_intervals": (),
    "operators.default_deferrable": ("false",),
    "sensors.default_timeout": ("604800",),
    "secrets.backend": (),
    "secrets.backend_kwargs": (),
    "email.email_backend": ("airflow.utils.email.send_email_smtp",),
    "email.email_conn_id": ("smtp_default",),
    "email.from_email": (),
    "email.default_email_on_failure": ("true",),
    "email.default_email_on_retry": ("true",),
    "email.subject_template": (),
    "email.html_content_template": (),
    "email.ssl_context": ("default",),
    "smtp.smtp_host": ("localhost",),
    "smtp.smtp_port": ("25",),
    "smtp.smtp_starttls": ("true",),
    "smtp.smtp_ssl": ("false",),
    "smtp.smtp_user": (),
    "smtp.smtp_password": (),
    "smtp.smtp_mail_from": ("airflow@example.com",),
}
"""The settings that change what DAGs and tasks do, each with the values that need no warning."""
_TRUE_IN_AIRFLOW_2: Final = re.compile(r"scheduler\.\w+")  # and false in Airflow 3
_MODULE: Final = "airflow_local_settings.py"
_OF_THE_SCHEDULER: Final = {
    r"@[\w.]*hookimpl.*\s+def (on_dag_run_\w+)": (2, "use DAG callbacks, or a notification in a this.yaml"),
    r"(?m)^[ \t]*def (task_instance_mutation_hook)\(": (3, "change the task in a task_policy"),
}
"""Each with the first major version of Airflow in which no task calls it, and what to do."""
_PIN: Final = re.compile(
    r"(?im)^[^#\n]*?(apache[-_]airflow(-core)?\s*(\[.*?\])?\s*([=~]=|@|-\d)|/constraints-\d)"
    r'|^name = "apache-airflow"\s*$'  # in uv.lock
)
_Found = tuple[str, int, str]  # file, line and text of a warning


def is_for_tasks(variable: str) -> bool:
    """Return whether an environment variable can matter to a DAG, and not only to Airflow's own services."""
    found = re.fullmatch(r"AIRFLOW__(\w+?)__(\w+)", variable)
    if found is None:
        return re.fullmatch(r"[A-Za-z_]\w*", variable, re.ASCII) is not None
    return f"{found[1]}.{found[2]}".lower() in _DEFAULTS or not _OF_SERVICES.fullmatch(found[1].lower())


def is_passed_on(variable: str) -> bool:
    """Return whether tasks get a variable of Airflow's containers. Those of the image would not fit an agent."""
    return is_for_tasks(variable) and not _OF_THE_IMAGE.fullmatch(variable)


def is_withheld(setting: str) -> bool:
    """Return whether tasks do not get a captured setting such as `logging.remote_logging`."""
    return bool(_WITHHELD.fullmatch(setting)) or not variable_of(setting).isidentifier()


def variable_of(setting: str) -> str:
    """Return the environment variable for a setting such as `smtp.smtp_host`."""
    section, _, key = setting.rpartition(".")
    return f"AIRFLOW__{section.replace('.', '_')}__{key}".upper()


def is_secret(name: str, value: str) -> bool:
    """Return whether a variable looks sensitive, or its value like a generated key."""
    is_random = re.search(r"(?=[A-Za-z]*\d)(?=\d*[A-Za-z])[A-Za-z\d]{16}", value) is not None
    return is_random or is_sensitive(VARIABLE + name, value)


def setting_warnings(root: Path, source: AirflowConfig, sent: Collection[str], version: str) -> Iterator[Problem]:
    """Yield a warning for each setting of a project that would be ignored, or that its agents would choose.

    Args:
        root: the folder of optimus.yaml.
        sent: the paths of the files that tasks get.
        version: of the Airflow that the requirements have installed.
    """
    major = int(version[0])
    found = (
        *(() if source.image else _unpinned(root, source, sent, version)),
        *_unread(root, source, sent, major),
        *_uncalled(root, sent, major),
    )
    return (Problem(file, line, 1, "", text, Severity.WARNING) for file, line, text in found)


def _text(file: Path) -> str:
    """Return the text of a file for a search, "" if it cannot be read."""
    try:
        return file.read_text("utf-8-sig", "replace")
    except OSError:
        return ""


def _unpinned(root: Path, source: AirflowConfig, sent: Collection[str], version: str) -> Iterator[_Found]:
    files = {source.requirements, *(file for file in sent if file.endswith((".txt", ".in", "uv.lock")))}
    if not any(_PIN.search(_text(root / file)) for file in files):
        why = f"each agent installs the latest compatible one (here {version}), and run dates differ in Airflow 2 and 3"
        yield source.requirements, 1, f"does not pin {AIRFLOW}, so {why}; add {AIRFLOW}==VERSION with your version"


def _unread(root: Path, source: AirflowConfig, sent: Collection[str], major: int) -> Iterator[_Found]:
    """Yield the files with settings that tasks do not read, at the top of the project or beside the DAGs."""
    bases = dict.fromkeys(("", posixpath.dirname(source.dag_sources[0])))
    in_home = source.source_of(f"{source.home}/{CONFIG_FILE}") if source.mounts else CONFIG_FILE
    key = f"airflow.mounts, in {source.home}/config" if source.mounts else "airflow.files"
    has_config = in_home in sent or "AIRFLOW_CONFIG" in source.env
    has_module = any(posixpath.basename(file) == _MODULE for file in sent)
    for folder in (posixpath.join(base, below) for base in bases for below in ("", "config")):
        config = posixpath.join(folder, CONFIG_FILE)
        module = posixpath.join(folder, _MODULE)
        if not has_config and (missing := list(_missing(root / config, source.env, major))):
            yield config, 1, f"tasks do not read this file; set these in airflow.env: {listed(missing, 20)}"
        if not has_module and (root / module).is_file():
            yield module, 1, f"these cluster policies have no effect; add {folder.rstrip('/') or module} to {key}"


def _uncalled(root: Path, sent: Collection[str], major: int) -> Iterator[_Found]:
    """Yield the functions that only Airflow's scheduler calls."""
    for file in sorted(file for file in sent if file.endswith(".py")):
        code = _text(root / file)
        for pattern, (since, cure) in _OF_THE_SCHEDULER.items():
            if major >= since and (found := re.search(pattern, code)):
                yield file, code.count("\n", 0, found.start(1)) + 1, f"{found[1]} is never called; {cure}"


def _missing(file: Path, env: Mapping[str, str], major: int) -> Iterator[str]:
    """Yield the variables for the settings of a file. Only a setting of the core or the scheduler shows its value."""
    parser = configparser.ConfigParser(interpolation=None, strict=False)
    try:
        parser.read_string(_text(file))
    except configparser.Error:
        yield "any settings that your DAGs need (the file cannot be parsed)"
        return
    for section in parser.sections():
        for key, value in parser.items(section):
            name = f"{section}.{key}"
            variable = variable_of(name)
            usual = (str(major == 2).lower(),) if _TRUE_IN_AIRFLOW_2.fullmatch(name) else _DEFAULTS.get(name, ())
            if variable in env or value.lower() in ("", *usual):
                continue
            if name in _DEFAULTS or not _OF_SERVICES.fullmatch(section):
                yield f"{variable}={value}" if section in ("core", "scheduler") else variable
