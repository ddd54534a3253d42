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
