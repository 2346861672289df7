"""The named checks that read a job's templates and scripts, to find code that would run without doing what it means.

In an edition, a false alarm rejects a correct job. Each check therefore stays silent unless the text leaves little
doubt. `tests/jobspec/editions/corpus.yaml` fixes what they accept and reject.
"""
