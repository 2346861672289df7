# Ephemeral agents that follow the demand, for Kubernetes 1.23 or newer: docs/cluster.md#scaling-on-demand.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - deployment.yaml
  - autoscaler.yaml
  - network.yaml
