"""DAGs of Airflow that are cancelled, or wait longer than one attempt."""

from remote import Remote
from shared import DAG, mark, marks, standard


class Bash(standard("operators.bash.BashOperator")):
    def on_kill(self):
        mark("bash.on_kill")
        super().on_kill()


with DAG("cancelled", schedule=None, on_failure_callback=marks("called")):
    command = "echo $$ > {{ var.value.marks }}/bash.pid; exec sleep 600"
    Bash(task_id="bash", bash_command=command, retries=1, on_retry_callback=marks("called"))

with DAG("patient", schedule=None):
    Remote(task_id="patient", awaited="late_gate")
