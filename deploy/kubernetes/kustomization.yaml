# Three agents in the namespace `prime`. Create cluster.key and bootstrap.token first: docs/kubernetes.md.
# For further agents that follow the demand, add `components: [ephemeral]`: docs/cluster.md#scaling-on-demand.
# If the namespace forbids root, add `non-root` as the last component. For several teams, apply ../teams/kubernetes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: prime
resources:
  - namespace.yaml
  - serviceaccount.yaml
  - services.yaml
  - statefulset.yaml
  - disruption.yaml
  - network.yaml
images:
  - name: prime  # set your image
    newName: registry.example.com/prime
    newTag: "0.31.0"
configMapGenerator:
  - name: prime-settings  # a change gives it a new name, which restarts the agents one by one
    files: [prime.toml]
secretGenerator:
  - name: prime-keys
    files: [cluster.key, bootstrap.token]
    options:
      disableNameSuffixHash: true  # agents reload a changed key without a restart
