{{- define "hustings.replicas" -}}
{{ if .certificates }}{{ len .certificates }}{{ else }}{{ .replicas }}{{ end }}
{{- end -}}

{{- define "hustings.voters" -}}
{{- $set := .Values.nodes.voter -}}
{{- range $i, $_ := or $set.certificates (until (int $set.replicas)) -}}
{{ if $i }},{{ end }}{{ $.Release.Name }}-voter-{{ $i }}.{{ template "hustings.domain" $ }}:{{ $.Values.port }}
{{- end -}}
{{- end -}}

{{- define "hustings.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- /* Kubernetes kills a whole container at its limit, so runners must reach theirs first. */}}
{{- define "hustings.runnerMemory" -}}
{{- if kindIs "invalid" .Values.runnerMemory -}}
{{- divf (include "hustings.bytes" .Values.nodes.worker.memory | mulf 0.75) (max .Values.slots 1) | int64 -}}
{{- else -}}
{{- include "hustings.bytes" .Values.runnerMemory -}}
{{- end -}}
{{- end }}

{{- define "hustings.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- $factor := get $units $unit | required (printf "%v: give an amount of memory such as 512Mi" .) -}}
{{- toString . | trimSuffix $unit | float64 | mulf $factor | int64 -}}
{{- end }}
