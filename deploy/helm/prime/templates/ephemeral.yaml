{{- if and .Values.ephemeral.enabled (not (include "prime.enabled" .Values.recovery)) }}
{{- $name := printf "%s-ephemeral" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: {{ $name }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
        io.prime.task-port: "true"
      annotations:
        {{- include "prime.annotations" . | nindent 8 }}
    spec:
      {{- include "prime.pod" . | nindent 6 }}
      {{- include "prime.placement" (dict "values" .Values.ephemeral "name" $name) | indent 6 }}
      {{- /* The drain time, and two minutes to hand over the logs and leave. */}}
      terminationGracePeriodSeconds: {{ add .Values.ephemeral.drainMinutes 2 | mul 60 }}
      containers:
        - {{ include "prime.container" . | indent 10 | trim }}
          env:
            - name: PRIME_EPHEMERAL
              value: "true"
            - name: PRIME_SLOTS
              value: "{{ .Values.ephemeral.slots }}"
            - name: PRIME_DRAIN_TIME
              value: {{ .Values.ephemeral.drainMinutes }}m
            {{- include "prime.env" . | nindent 12 }}
          startupProbe:
            {{ include "prime.probe" (dict "root" . "path" "/healthz") }}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            {{ include "prime.probe" (dict "root" . "path" "/healthz") }}
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson .Values.ephemeral.resources }}
      volumes:
        - name: data
          emptyDir: {}
        {{- include "prime.volumes" . | nindent 8 }}
{{- /* With `--reuse-values` from an earlier chart, the key is missing. */}}
{{- if ne (toString .Values.ephemeral.autoscaler) "false" }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ $name }}
  minReplicas: {{ .Values.ephemeral.minReplicas }}
  maxReplicas: {{ .Values.ephemeral.maxReplicas }}
  metrics:
    - type: External
      external:
        metric:
          name: prime_ephemeral_demand
        target:
          type: AverageValue
          averageValue: "{{ .Values.ephemeral.slots }}"
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 30
    scaleDown:
      stabilizationWindowSeconds: 300
{{- end }}
{{- end }}
