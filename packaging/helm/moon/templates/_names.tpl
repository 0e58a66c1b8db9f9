{{/* Names and labels. A parent chart sees these definitions, and calls them with `.Subcharts.moon`. */}}

{{- define "moon.name" -}}
{{ .Values.nameOverride | default .Chart.Name | lower | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* The name of a StatefulSet has at most 52 characters, of which "-witness" takes eight. */}}
{{- define "moon.fullname" -}}
{{- $name := include "moon.name" . }}
{{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- $full := .Values.fullnameOverride | default $joined | replace "." "-" }}
{{- if gt (len $full) 44 }}{{ $full | trunc 37 | trimSuffix "-" }}-{{ sha256sum $full | trunc 6 }}{{ else }}{{ $full }}{{ end }}
{{- end }}

{{- define "moon.selector" -}}
app.kubernetes.io/name: {{ include "moon.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "moon.labels" -}}
{{- $own := dict "app.kubernetes.io/managed-by" .Release.Service "app.kubernetes.io/version" .Chart.AppVersion }}
{{- merge (include "moon.selector" . | fromYaml) $own .Values.commonLabels | toYaml }}
{{- end }}

{{- define "moon.image" -}}
{{- $registry := (.Values.global).imageRegistry | default .Values.image.registry }}
{{- with $registry }}{{ . }}/{{ end }}{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "moon.storageClass" -}}
{{ .Values.persistence.storageClass | default (.Values.global).defaultStorageClass | default (.Values.global).storageClass | default "" }}
{{- end }}

{{/* Never empty, because Kubernetes keeps the former account of a template that names none. */}}
{{- define "moon.serviceAccountName" -}}
{{ (.Values.serviceAccount).name | default (empty (.Values.serviceAccount).create | ternary "default" (include "moon.fullname" .)) }}
{{- end }}

{{/* The Service of stop_guard. With a witness, it is one that a rollback to 0.6.0 keeps, which restarts two voters at once. */}}
{{- define "moon.guardName" -}}
{{ include "moon.fullname" . }}-{{ .Values.witness.enabled | ternary "witness" "guard" }}
{{- end }}

{{/* Empty if the chart is rendered without a cluster, as `helm template` and Argo CD do. */}}
{{- define "moon.hasCluster" -}}
{{ if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The Secret with the password, and its key. */}}
{{- define "moon.secretName" -}}
{{ tpl .Values.auth.existingSecret . | default (include "moon.fullname" .) }}
{{- end }}

{{- define "moon.secretPasswordKey" -}}
{{ empty .Values.auth.existingSecret | ternary "redis-password" .Values.auth.existingSecretPasswordKey }}
{{- end }}

{{- define "moon.clusterSecretName" -}}
{{ tpl .Values.auth.existingClusterSecret . | default (printf "%s-cluster" (include "moon.fullname" .)) }}
{{- end }}

{{/* The Secret with the certificate. It is empty without TLS. */}}
{{- define "moon.tlsSecretName" -}}
{{ if .Values.tls.enabled }}{{ tpl .Values.tls.existingSecret . | default (printf "%s-tls" (include "moon.fullname" .)) }}{{ end }}
{{- end }}

{{/* The name of the Service for clients, which the certificate contains. */}}
{{- define "moon.host" -}}
{{ include "moon.fullname" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain in which each pod has its name. */}}
{{- define "moon.domain" -}}
{{ include "moon.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "moon.dataNodes" -}}
{{ if eq .Values.architecture "standalone" }}1{{ else if .Values.witness.enabled }}2{{ else }}3{{ end }}
{{- end }}
