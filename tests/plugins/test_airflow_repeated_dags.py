"""A DAG that two files contain, because one imports the other. Small classes stand in for those of Airflow."""

import pytest

from agent.plugins.programs.airflow.importing import ignore_repeated_dags


@pytest.mark.parametrize(("tasks_of_second", "offered"), [(["load"], ["a.py"]), (["load", "mail"], ["a.py", "b.py"])])
def test_only_a_copy_with_the_same_tasks_is_kept_from_airflows_check(tasks_of_second, offered):
    class Dag:
        dag_id = "orders"

        def __init__(self, file, tasks):
            self.fileloc = file
            self.task_dict = {}
            for task in tasks:
                self.add_task(task)

        def add_task(self, task):
            self.task_dict[task] = None

    class Bag:
        def __init__(self):
            self.dags = {}
            self.offered = []

        def bag_dag(self, dag):
            self.dags.setdefault(dag.dag_id, dag)
            self.offered.append(dag.fileloc)

    ignore_repeated_dags(Bag, Dag)
    bag = Bag()
    bag.bag_dag(Dag("a.py", ["load"]))
    bag.bag_dag(Dag("b.py", tasks_of_second))
    assert bag.offered == offered
