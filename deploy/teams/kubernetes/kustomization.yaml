# The agents of ../../kubernetes for several teams: docs/teams.md#kubernetes. Their image and keys are set there.
# Every task is a pod in the namespace of its team.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../kubernetes
  - pay  # one folder for each team
  - ads
components:
  - ../../kubernetes/non-root
patches:
  - path: network.yaml
configMapGenerator:
  - name: prime-settings
    namespace: prime
    behavior: replace
    files: [prime.toml, pod-template.yaml]
