"""The named checks that read a job's templates and scripts, to find code that would run without doing what it means.

A false alarm can reject a correct job, so each check stays silent unless the text leaves little doubt.
`tests/jobspec/mistakes/corpus.yaml` lists what they accept and reject.
"""
