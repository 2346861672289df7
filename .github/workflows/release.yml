# Publishes a version tag to this repository. CONTRIBUTING.md describes the steps, under "Releases".
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

concurrency: release

env:
  REPOSITORY: ${{ github.repository }}
  TAG: ${{ github.ref_name }}

jobs:
  checks:
    uses: ./.github/workflows/ci.yml
    permissions:
      contents: read

  # The builds run the code of all dependencies, so they have no right to write.
  arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make dist-version dist-image
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: arm
          path: dist
          compression-level: 0
          if-no-files-found: error

  build:
    needs: arm
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: arm
          path: dist
      - run: make dist-version dist-image dist-chart
      - name: Get micromamba, which installs the Python of the single file
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-binary-path: ${{ runner.temp }}/micromamba
      - name: Build the wheels, the single file with its SBOM, and the site
        run: >-
          docker run --rm --env REPOSITORY --env TAG --volume "$PWD:/src" --workdir /src
          --volume "$RUNNER_TEMP/micromamba:/usr/local/bin/micromamba" python:3.15-bookworm
          bash -c 'git config --global --add safe.directory /src && make dist-wheel dist-binary dist-site'
      - run: make dist-sums
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist
          path: dist
          compression-level: 0
          if-no-files-found: error
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: site

  publish:
    needs: [checks, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # the release and its files
      packages: write # the image and the chart
      attestations: write
      id-token: write # an attestation is signed with the identity of this workflow
    env: # GitHub attests for a private repository only on its Enterprise plan. There, set the variable ATTEST to true.
      ATTEST: ${{ !github.event.repository.private || vars.ATTEST == 'true' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: dist
      - name: Attest the origin of all files, which include the chart
        if: env.ATTEST == 'true'
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: dist/${{ env.TAG }}/SHA256SUMS
      - id: publish
        run: make publish
        env:
          GH_USER: ${{ github.actor }}
          GH_TOKEN: ${{ github.token }}
      - name: Attest the origin of the image
        if: env.ATTEST == 'true'
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.publish.outputs.image }}
          subject-digest: ${{ steps.publish.outputs.digest }}

  site:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write # Pages checks by it which workflow deploys
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
