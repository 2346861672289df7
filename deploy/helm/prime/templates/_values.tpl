{{/*
The keys of values.yaml, which a template cannot read as a file. A schema would refuse values that earlier charts have
installed, so the notes name other keys instead. Helm sets `global`, and a parent chart may set `enabled`.
*/}}
{{- define "prime.keys" -}}
plain: [keysSecret, taskNamespaces, taskPort, restrictedPods, podTemplate, podTemplates, settings, env, volumes,
  volumeMounts, serviceAccountAnnotations, serviceAnnotations, podAnnotations, taskMemory, runAsRoot, global, enabled]
sections:
  image: [repository, tag, pullSecrets]
  agents: [replicas, slots, storage, storageClass, resources, nodeSelector, tolerations, affinity,
    topologySpreadConstraints, priorityClassName]
  ephemeral: [enabled, autoscaler, minReplicas, maxReplicas, slots, drainMinutes, resources, nodeSelector, tolerations,
    affinity, topologySpreadConstraints, priorityClassName]
  backup: [to, every, keep, credentialsSecret]
  recovery: [enabled]
  ingress: [enabled, host, className, annotations, tlsSecret, controllerNamespace]
  serviceMonitor: [enabled, tokenSecret, interval, labels, prometheusNamespace, tlsConfig]
  prometheusRule: [enabled, labels, problems]
  networkPolicy: [enabled, httpFrom]
kinds:
  affinity: map
  topologySpreadConstraints: slice
  priorityClassName: string
  tlsConfig: map
{{- end }}

{{/* A line for each value that has no effect. */}}
{{- define "prime.unusedValues" -}}
{{- $keys := include "prime.keys" . | fromYaml }}
{{- $words := dict "map" "a mapping" "slice" "a list" "string" "a text" }}
{{- range $name, $section := .Values }}
{{- $known := get $keys.sections $name }}
{{- if has $name $keys.plain }}
{{- else if not $known }}
{{ $name }}: unknown key
{{- else if kindIs "map" $section }}
{{- range $key, $value := $section }}
{{- $kind := get $keys.kinds $key }}
{{- if not (has $key $known) }}
{{ $name }}.{{ $key }}: unknown key
{{- else if and $kind $value (not (kindIs $kind $value)) }}
{{ $name }}.{{ $key }}: expected {{ get $words $kind }}
{{- end }}
{{- end }}
{{- else if $section }}
{{ $name }}: expected a mapping
{{- end }}
{{- end }}
{{- end }}

{{/* Its argument as a JSON object. That is empty after `--reuse-values` from a chart without the key, or for another type. */}}
{{- define "prime.mapping" -}}
{{ kindIs "map" . | ternary . dict | toJson }}
{{- end }}

{{/* Not empty if its argument is a section with `enabled: true`. */}}
{{- define "prime.enabled" -}}
{{- if (include "prime.mapping" . | fromJson).enabled }}yes{{ end }}
{{- end }}

{{/* Not empty if the agents serve HTTPS, because their settings or their variables name a certificate. */}}
{{- define "prime.tls" -}}
{{- if regexMatch `(?m)^\s*["']?tls-cert["']?\s*=\s*["']+[^"'\s#]` .Values.settings }}yes{{ end }}
{{- range .Values.env }}
{{- if and (eq .name "PRIME_TLS_CERT") (or .value .valueFrom) }}yes{{ end }}
{{- end }}
{{- end }}
