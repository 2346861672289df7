"""Virtual environments with and without Airflow's packages."""

try:
    from airflow.sdk import DAG, task
except ImportError:
    from airflow import DAG
    from airflow.decorators import task


def reads():
    import importlib.util
    import os
    import site

    if importlib.util.find_spec("airflow") is None:
        return "isolated"
    import airflow

    with open(os.path.join(site.getusersitepackages(), "installed_by_task.py"), "w"):
        pass
    if airflow.__version__.startswith("2."):
        from airflow.models import Variable
    else:
        from airflow.sdk import Variable
    return Variable.get("stage")


def imports():
    import cron_descriptor

    return cron_descriptor.__name__


def afterwards():
    import importlib.util
    import os

    variables = [os.environ.get(name) for name in ("PYTHONUSERBASE", "UV_COMPILE_BYTECODE")]
    return [*variables, importlib.util.find_spec("installed_by_task") is None]


with DAG("inherited", schedule=None):
    task.virtualenv(reads, task_id="isolated", system_site_packages=False)()
    task.virtualenv(imports, task_id="own_variables", inherit_env=False)()
    task.virtualenv(reads)() >> task(afterwards)()
