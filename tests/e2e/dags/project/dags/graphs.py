"""DAGs of Airflow whose graphs mix mapping, groups, branches, setup and teardown."""

from shared import DAG, AirflowFailException, AirflowSkipException, empty, mark, standard, task, task_group


@task
def give(value):
    return value


@task
def note(name, value=None):
    mark(name, list(value) if hasattr(value, "__iter__") else value)


@task(retries=3)
def refuse():
    raise AirflowFailException("not today")


@task
def skip():
    raise AirflowSkipException("nothing to do")


with DAG("groups", schedule=None):

    @task.branch
    def parity(number):
        if number == 3:
            raise ValueError(number)
        return "each.even" if number % 2 == 0 else "each.odd"

    @task_group
    def each(number):
        doubled = task(lambda number: number * 2, task_id="even")(number)
        parity(number) >> [doubled, empty("odd")] >> empty("both", trigger_rule="none_failed_min_one_success")
        return note.override(task_id="keep")("kept", doubled)

    each.expand(number=give([1, 2, 3])) >> [empty("any", trigger_rule="one_success"), empty("all")]

with DAG("lists", schedule=None):
    add = task(lambda left, right: left + right, task_id="add")
    numbers = give.override(task_id="numbers")([1, 2])
    sums = add.override(max_active_tis_per_dagrun=1).expand(left=numbers.map(lambda one: one * 10), right=[0])
    note.override(task_id="again").partial(name="again").expand(value=sums.zip(numbers))
    nothing = note.override(task_id="nothing").partial(name="nothing").expand(value=give.override(task_id="none")([]))
    nothing >> [empty("after_nothing"), empty("anyway", trigger_rule="none_failed")]
    note.override(task_id="no_list").partial(name="no_list").expand(value=refuse()) >> empty(
        "end", trigger_rule="all_done"
    )

with DAG("cleaning", schedule=None):
    made = note.override(task_id="make")("order", 1).operator.as_setup()
    removed = note.override(task_id="remove")("order", 3).operator.as_teardown(setups=made)
    made >> note.override(task_id="work")("order", 2) >> refuse() >> removed
    broken = refuse.override(task_id="broken")().operator.as_setup()
    broken >> empty("needs") >> empty("late", trigger_rule="all_done") >> empty("tidy").as_teardown(setups=broken)
    unused = skip().operator.as_setup()
    unused >> empty("idle") >> empty("sweep").as_teardown(setups=unused)

with DAG("circuits", schedule=None):
    circuit = standard("operators.python.ShortCircuitOperator")
    hard = circuit(task_id="hard", python_callable=lambda: False)
    hard >> empty("a") >> empty("b", trigger_rule="all_done")
    soft = circuit(task_id="soft", python_callable=lambda: False, ignore_downstream_trigger_rules=False)
    soft >> empty("c") >> empty("d", trigger_rule="all_done")
    refuse() >> empty("fallback", trigger_rule="one_failed") >> empty("_ünusual")
