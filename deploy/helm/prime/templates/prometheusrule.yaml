{{- if include "prime.enabled" .Values.prometheusRule }}
{{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- if .Values.prometheusRule.problems }}
{{- $_ := set $alerts "groups" (concat $alerts.groups (.Files.Get "files/problem-alerts.yaml" | fromYaml).groups) }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
{{- /* The ServiceMonitor labels this release's metrics. Its rules watch only those, so a second release doubles no alert. */}}
{{- $own := printf `label_replace(vector(1), "cluster", "%s/%s", "", "")` .Release.Namespace .Release.Name }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- if eq .alert "PrimeClusterDown" }}
{{- $_ := set . "expr" (printf `%s unless on (cluster) (up{job="prime"} == 1)` $own) }}
{{- else }}
{{- $_ := set . "expr" (printf "(%s) and on (cluster) %s" .expr $own) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ include "prime.mapping" .Values.prometheusRule.labels }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
