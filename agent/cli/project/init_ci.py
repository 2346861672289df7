"""The CI files of `prime init`. They test each change, plan it with a viewer's token, and deploy the default branch.

Their lines that begin with `+` are only for a project with an image. `@PACKAGE@` stands for the source of prime,
`@NOTE@` for what the user must know about it, and `@BRANCHES@` for the likely names of the default branch.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from agent.cli.project.init_image import DOCKERFILE
from agent.cli.project.init_source import Source, git_output
from agent.cli.terminal import formatting

ENVIRONMENTS: Final = """\
production:                           # `--environment production`, as in the CI file
  # host: https://prime.example.com   # the production cluster
  variables: {}                       # override individual variables from prime.yaml
"""
_PACKAGE: Final = '@NOTE@\n  PRIME_PACKAGE: "@PACKAGE@"  # change it to upgrade prime'
_INSTALL: Final = 'pip install "$PRIME_PACKAGE"'
_BUILD: Final = f"docker build --file {DOCKERFILE} --build-arg PRIME_PACKAGE"
_NAME_IMAGE: Final = 'echo "PRIME_TASK_IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}/tasks:$GITHUB_SHA" >> "$GITHUB_ENV"'
_PLAN: Final = "prime job plan --environment production --prune"
_APPLY: Final = "prime job apply --environment production --prune --yes"
_OUTDATED: Final = '{ echo "not deployed, because the branch has a newer commit"; exit 1; }'
_GITHUB_START: Final = f"""\
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
        with: {{persist-credentials: false}}
      - uses: actions/setup-python@v7
        with: {{python-version: "3.15"}}
      - run: {_INSTALL}"""
_GITHUB: Final = f"""\
# Variable of the repository:
#   PRIME_HOST          the URL of the production cluster. Until it is set, only the tests run
# Secrets:
#   PRIME_PLAN_TOKEN    of the repository: a token with the role viewer
#   PRIME_DEPLOY_TOKEN  of the environment `production`, which you limit to the default branch: a token with the role
#                       user. Every branch could read a secret of the repository
name: prime
on:
  pull_request:
  push: {{branches: @BRANCHES@}}  # must include the default branch, the only one that is deployed
permissions: {{contents: read}}
# One push of a branch at a time, so that slow tests of an older commit cannot displace the newest deploy.
concurrency: prime-${{{{ github.ref }}}}-${{{{ github.run_attempt }}}}
env:
  {_PACKAGE}
jobs:
  test:
{_GITHUB_START}
      - run: prime job validate --environment production
      - run: prime test
+      - run: {_BUILD} .
  plan:
    # A plan can run code of the pull request, so forks get none. Dependabot cannot read the token.
    if: >-
      github.event_name == 'pull_request' && vars.PRIME_HOST != '' && github.actor != 'dependabot[bot]' &&
      github.event.pull_request.head.repo.full_name == github.repository
    needs: test
{_GITHUB_START}
+      - run: {_NAME_IMAGE}
      - name: Show the plan in the summary  # exit code 5 means that it has changes
        env:
          PRIME_HOST: ${{{{ vars.PRIME_HOST }}}}
          PRIME_TOKEN: ${{{{ secrets.PRIME_PLAN_TOKEN }}}}
        run: {_PLAN} -o markdown >> "$GITHUB_STEP_SUMMARY" || [ $? = 5 ]
  deploy:
    if: >-
      github.event_name == 'push' && vars.PRIME_HOST != '' &&
      github.ref == format('refs/heads/{{0}}', github.event.repository.default_branch)
    needs: test
    environment: production
    concurrency: production
+    permissions: {{contents: read, packages: write}}
{_GITHUB_START}
+      - run: {_NAME_IMAGE}
+      - name: Build and push the image, which the apply takes from PRIME_TASK_IMAGE
+        env:
+          REGISTRY_TOKEN: ${{{{ github.token }}}}
+        run: |
+          {_BUILD} --tag "$PRIME_TASK_IMAGE" .
+          echo "$REGISTRY_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
+          docker push "$PRIME_TASK_IMAGE"
+          docker logout ghcr.io
      - name: Deploy only the newest commit, also in a re-run
        env:
          GH_TOKEN: ${{{{ github.token }}}}
        run: |
          newest=$(gh api "repos/$GITHUB_REPOSITORY/git/ref/heads/$GITHUB_REF_NAME" --jq .object.sha)
          [ "$newest" = "$GITHUB_SHA" ] || {_OUTDATED}
      - name: Apply the project, and delete the jobs that it no longer has
        env:
          PRIME_HOST: ${{{{ vars.PRIME_HOST }}}}
          PRIME_TOKEN: ${{{{ secrets.PRIME_DEPLOY_TOKEN }}}}
        run: {_APPLY}
"""
_GITLAB: Final = f"""\
# CI/CD variables of the project:
#   PRIME_HOST          the URL of the production cluster. Until it is set, only the tests run
#   PRIME_PLAN_TOKEN    masked: a token with the role viewer
#   PRIME_DEPLOY_TOKEN  masked, protected, and for the environment `production` only: a token with the role user.
#                       Every branch could read a variable that is not protected
workflow:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
variables:
  {_PACKAGE}
+  PRIME_TASK_IMAGE: $CI_REGISTRY_IMAGE/tasks:$CI_COMMIT_SHA  # the plan and the apply read it
default:
  image: python:3.15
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
+build-image:
+  stage: test
+  image: docker:28
+  services: ["docker:28-dind"]
+  variables: {{DOCKER_TLS_CERTDIR: /certs}}
+  before_script: []
+  script:
+    - {_BUILD} --tag tasks .
+    - |
+      if [ -n "$PRIME_HOST" ] && [ "$CI_COMMIT_BRANCH" = "$CI_DEFAULT_BRANCH" ]; then
+        echo "$CI_REGISTRY_PASSWORD" | docker login "$CI_REGISTRY" --username "$CI_REGISTRY_USER" --password-stdin
+        docker tag tasks "$PRIME_TASK_IMAGE"
+        docker push "$PRIME_TASK_IMAGE"
+      fi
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
    # Deploy only the newest commit, also in a retry.
    - newest=$(git ls-remote --exit-code "$CI_REPOSITORY_URL" "refs/heads/$CI_COMMIT_BRANCH")
    - test "${{newest%%[[:space:]]*}}" = "$CI_COMMIT_SHA" || {_OUTDATED}
    - export PRIME_TOKEN="$PRIME_DEPLOY_TOKEN"
    # It also deletes the jobs that the project no longer has.
    - {_APPLY}
"""
CI: Final = {"github": (".github/workflows/prime.yaml", _GITHUB), "gitlab": (".gitlab-ci.yml", _GITLAB)}


def ci_file(folder: Path, ci: str, source: Source, *, has_tests: bool, has_image: bool) -> dict[str, str]:
    """Return the CI file of a project, if it gets one."""
    if ci not in CI:
        return {}
    if (repository := _repository_above(folder)) is not None:
        formatting.note(f"no CI file was created because it belongs in {repository}; add `prime test` to the CI there")
        return {}
    file, text = CI[ci]
    text = re.sub(r"(?m)^\+(.*\n)", r"\1" if has_image else "", text)
    if not has_tests:  # `prime test` would fail
        text = re.sub(r"- (run: )?prime test.*", r"# \g<0>  # once the project has tests", text)
    text = text.replace("  @NOTE@", source.comment("  "))
    return {file: text.replace("@PACKAGE@", source.requirement).replace("@BRANCHES@", json.dumps(_branches(folder)))}


def _branches(folder: Path) -> list[str]:
    """Return the usual names of a default branch, and the repository's own. GitHub's triggers need literal names."""
    for reference in ("refs/remotes/origin/HEAD", "HEAD"):
        with suppress(ValueError):  # there is no repository yet, or it lacks the reference
            own = git_output(folder, "symbolic-ref", "--short", reference).removeprefix("origin/")
            return sorted({"main", "master", own})
    return ["main", "master"]


def _repository_above(folder: Path) -> Path | None:
    """Return the root of the Git repository that has `folder` below it, None if the folder is a root itself."""
    folder = folder.resolve()
    root = next((place for place in (folder, *folder.parents) if (place / ".git").exists()), folder)
    return None if root == folder else root
