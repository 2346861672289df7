"""The CI files of `prime init`. They test each change, plan it with a viewer's token, and deploy the main branch."""

from __future__ import annotations

import re
from typing import Final

from agent import __version__

ENVIRONMENTS: Final = """\
production:                           # `--environment production`, as in the CI file
  # host: https://prime.example.com   # its cluster
  variables: {}                       # override those of optimus.yaml, name by name
"""
_WHEEL: Final = f"the URL or file of the wheel prime_engine-{__version__}-py3-none-any.whl"
_INSTALL: Final = 'pip install "${PRIME_PACKAGE:?set the CI variable PRIME_PACKAGE to the wheel of prime}"'
_PLAN: Final = "prime job plan --environment production --prune"
_PLUGINS: Final = "if ls plugins/*.y*ml > /dev/null 2>&1; then prime plugin apply --environment production; fi"
_APPLY: Final = "prime job apply --environment production --prune --yes"
_GITHUB_START: Final = f"""\
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
        with: {{persist-credentials: false}}
      - uses: actions/setup-python@v5
        with: {{python-version: "3.12"}}
      - run: {_INSTALL}"""
_GITHUB: Final = f"""\
# Variables of the repository:
#   PRIME_PACKAGE       {_WHEEL}
#   PRIME_HOST          the URL of the production cluster. Until it is set, only the tests run
# Secrets:
#   PRIME_PLAN_TOKEN    of the repository: a token with the role viewer
#   PRIME_DEPLOY_TOKEN  of the environment `production`, which you limit to the branch main: a token with the role user.
#                       Every branch could read a secret of the repository
name: prime
on:
  pull_request:
  push: {{branches: [main]}}
permissions: {{contents: read}}
env:
  PRIME_PACKAGE: ${{{{ vars.PRIME_PACKAGE }}}}
jobs:
  test:
{_GITHUB_START}
      - run: prime job validate --environment production
      - run: prime test
  plan:
    # A plan can run code of the pull request, so forks get none.
    if: >-
      github.event_name == 'pull_request' && vars.PRIME_HOST != '' &&
      github.event.pull_request.head.repo.full_name == github.repository
    needs: test
{_GITHUB_START}
      - name: Show the plan in the summary  # exit code 5 means that it has changes
        env:
          PRIME_HOST: ${{{{ vars.PRIME_HOST }}}}
          PRIME_TOKEN: ${{{{ secrets.PRIME_PLAN_TOKEN }}}}
        run: {_PLAN} -o markdown >> "$GITHUB_STEP_SUMMARY" || [ $? = 5 ]
  deploy:
    if: github.event_name == 'push' && github.ref == 'refs/heads/main' && vars.PRIME_HOST != ''
    needs: test
    environment: production
    concurrency: production
{_GITHUB_START}
      - name: Apply the project, and delete the jobs that it no longer has
        env:
          PRIME_HOST: ${{{{ vars.PRIME_HOST }}}}
          PRIME_TOKEN: ${{{{ secrets.PRIME_DEPLOY_TOKEN }}}}
        run: |
          {_PLUGINS}
          {_APPLY}
"""
_GITLAB: Final = f"""\
# CI/CD variables of the project:
#   PRIME_PACKAGE       {_WHEEL}
#   PRIME_HOST          the URL of the production cluster. Until it is set, only the tests run
#   PRIME_PLAN_TOKEN    masked: a token with the role viewer
#   PRIME_DEPLOY_TOKEN  masked, protected, and for the environment `production` only: a token with the role user.
#                       Every branch could read a variable that is not protected
workflow:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
default:
  image: python:3.12
  before_script:
    - {_INSTALL}
test:
  stage: test
  script:
    - prime job validate --environment production
    - prime test --junit results.xml
  artifacts:
    when: always
    reports: {{junit: results.xml}}
plan:
  stage: deploy
  rules:
    # A plan can run code of the merge request, so forks get none.
    - if: $PRIME_HOST && $CI_MERGE_REQUEST_ID && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID
  script:
    - export PRIME_TOKEN="$PRIME_PLAN_TOKEN"
    # Exit code 5 means that the plan has changes.
    - {_PLAN} -o markdown > plan.md || [ $? = 5 ]
    - cat plan.md
  artifacts:
    expose_as: plan
    paths: [plan.md]
deploy:
  stage: deploy
  rules:
    - if: $PRIME_HOST && $CI_PIPELINE_SOURCE == "push" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment: production
  resource_group: production
  script:
    - export PRIME_TOKEN="$PRIME_DEPLOY_TOKEN"
    - {_PLUGINS}
    # It also deletes the jobs that the project no longer has.
    - {_APPLY}
"""
CI: Final = {"github": (".github/workflows/prime.yaml", _GITHUB), "gitlab": (".gitlab-ci.yml", _GITLAB)}


def without_tests(text: str) -> str:
    """Return a CI file in which `prime test` is a comment, because that command fails in a project without tests."""
    return re.sub(r"- (run: )?prime test.*", r"# \g<0>  # once the project has tests", text)
