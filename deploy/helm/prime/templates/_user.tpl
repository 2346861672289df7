{{/* The user of the agents, and the executors that follow from it: docs/kubernetes.md#users. */}}

{{- define "prime.runAsRoot" -}}
{{- $wanted := kindIs "invalid" .Values.runAsRoot | ternary "auto" (toString .Values.runAsRoot) }}
{{- if not (has $wanted (list "auto" "true" "false")) }}
{{- fail (printf "runAsRoot: expected auto, true or false, got %s" $wanted) }}
{{- end }}
{{- $wanted }}
{{- end }}

{{/* Not empty if the agents run as root. With `auto`, an installed release keeps its user. */}}
{{- define "prime.isRoot" -}}
{{- $wanted := include "prime.runAsRoot" . }}
{{- if eq $wanted "true" }}yes{{ end }}
{{- if eq $wanted "auto" }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if not (dig "spec" "template" "spec" "securityContext" "runAsNonRoot" false .) }}yes{{ end }}
{{- else }}
{{- $labels := lookup "v1" "Namespace" "" .Release.Namespace | dig "metadata" "labels" dict }}
{{- if ne (get $labels "pod-security.kubernetes.io/enforce") "restricted" }}yes{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The line for prime.toml, unless `settings` has one. With `auto`, an installed release keeps its executors. */}}
{{- define "prime.executors" -}}
{{- $key := `(?m)^[ \t]*["']?executors["']?\s*=` }}
{{- if not (regexMatch $key .Values.settings) }}
{{- $installed := dict }}
{{- if eq (include "prime.runAsRoot" .) "auto" }}
{{- $installed = lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-settings" .Release.Name) }}
{{- end }}
{{- if $installed }}
{{- get $installed.data "prime.toml" | regexFind (printf `%s\s*(\[[^\]]*\]|.*)` $key) | trim }}
{{- else if include "prime.isRoot" . -}}
executors = ["kubernetes", "process"]
{{- else -}}
executors = ["kubernetes"]
{{- end }}
{{- end }}
{{- end }}
