"""The Dockerfile of `prime init --image`, which builds the packages of a project's tasks into an image."""

from __future__ import annotations

from typing import Final

from agent.cli.project.init_source import Source

DOCKERFILE: Final = "prime.Dockerfile"  # many projects have a `Dockerfile` for another purpose
_TEXT: Final = """\
# An image with the packages of this project's tasks, so that a container need not install them. It has no code of
# the project, which reaches the tasks with `prime job apply --image IMAGE`.
#   docker build --file {name} --tag IMAGE .
# The base needs uv, and Python 3.10 or newer as python3. uv downloads prime's own Python for the build.
ARG BASE={base}
FROM ${{BASE}} AS base
# Add system packages here, and settings of uv, such as: ENV UV_DEFAULT_INDEX=https://...
# Tasks cannot write to the image, so each would compile the standard library again.
RUN python3 -c "import compileall, sysconfig; compileall.compile_dir(sysconfig.get_path('stdlib'), quiet=2)"

FROM base AS build
RUN command -v git || {{ apt-get update && apt-get install --yes --no-install-recommends git; }}
WORKDIR /project
COPY . .
{note}
ARG PRIME_PACKAGE="{package}"
RUN uv venv --no-config --no-project --python ">=3.15" /opt/prime \\
 && uv pip install --no-config --python /opt/prime "$PRIME_PACKAGE"
# The name in environments.yaml whose variables apply.
ARG ENVIRONMENT={environment}
RUN /opt/prime/bin/prime job install /opt/prime-built --environment "$ENVIRONMENT"

FROM base
COPY --from=build /opt/prime-built /opt/prime-built
ENV PRIME_BUILT=/opt/prime-built HOME=/tmp
USER 10001
"""
_IGNORED: Final = f"""\
# Replaces .dockerignore for {DOCKERFILE}, whose build needs all the job files.
.git
.prime
**/.venv
**/__pycache__
"""


def image_files(source: Source, environment: str, *, has_dags: bool) -> dict[str, str]:
    """Return the Dockerfile and its list of ignored files. The base is the image that the tasks have without it."""
    from agent.plugins import shipped

    base = shipped()["airflow" if has_dags else "python"].image()
    text = _TEXT.format(
        name=DOCKERFILE, base=base, note=source.comment(), package=source.requirement, environment=environment or '""'
    )
    return {DOCKERFILE: text, f"{DOCKERFILE}.dockerignore": _IGNORED}
