# prime in a container, as an agent unless another command is given: docs/docker.md.
ARG BASE=python:3.15-slim-trixie
FROM ${BASE} AS base
# uv and `dbt deps` need git for packages from repositories.
RUN command -v git \
 || { apt-get update && apt-get install --yes --no-install-recommends git && rm -r /var/lib/apt/lists/*; }

FROM base AS build
ARG EXTRAS=postgresql,archive-s3
# Of pip, where PyPI is reached through a mirror or a proxy.
ARG PIP_INDEX_URL
ARG PIP_CERT
WORKDIR /src
COPY . .
# kubernetes/aio is a second client, as large as the one that prime uses.
RUN python3 -m venv /opt/prime \
 && /opt/prime/bin/python scripts/install --no-cache-dir --extras "$EXTRAS" \
 && rm -r /opt/prime/lib/python3*/site-packages/kubernetes/aio \
 && /opt/prime/bin/pip uninstall --yes setuptools pip

FROM base
# Tasks run as prime. So does every command, until an agent takes over these two folders: agent.cli.container.py.
RUN groupadd --gid 10001 prime && useradd --system --uid 10001 --gid prime --home-dir /var/lib/prime/home prime \
 && install -d -o prime -g prime -m 700 /etc/prime /var/lib/prime
# A container can neither mount nor change its root, so the links for airflow.mounts continue in the data directory.
RUN for home in /opt/airflow /usr/local/airflow /home/airflow/gcs; do \
      mkdir -p "$(dirname $home)" && ln -s /var/lib/prime/links$home $home; done
COPY --from=build /opt/prime /opt/prime
ENV PATH=/opt/prime/bin:$PATH HOME=/var/lib/prime PRIME_DATA_DIR=/var/lib/prime PRIME_REQUIRE_RUN_AS=true
VOLUME /var/lib/prime
EXPOSE 9100 9101
HEALTHCHECK --interval=30s --timeout=20s --start-period=60s CMD ["prime", "agent", "ready"]
ENTRYPOINT ["python3", "-P", "-m", "agent.cli.container"]
CMD ["agent", "start"]
