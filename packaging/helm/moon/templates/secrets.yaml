{{- /* An upgrade reads the generated Secrets back. Like the volumes, they stay after `helm uninstall`. */}}
{{- define "moon.secretHead" -}}
{{- $name := index . 1 }}
{{- with index . 0 -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
{{- end }}

{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $name := include "moon.secretName" . }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "redis-password" "" }}
---
{{ include "moon.secretHead" (list . $name) }}
{{- if not (or .Values.auth.password (include "moon.hasCluster" .)) }}
# Without a cluster, the chart cannot read the Secret back, and a new password would lock the clients out.
immutable: true
{{- end }}
data:
  redis-password: {{ coalesce (b64enc .Values.auth.password) $kept (randAlphaNum 32 | b64enc) | quote }}
{{- end }}

{{- if not .Values.auth.existingClusterSecret }}
{{- $name := include "moon.clusterSecretName" . }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "secret" "" }}
---
{{ include "moon.secretHead" (list . $name) }}
# `helm template` cannot read the Secret back, and a new secret would cut off each node that restarts.
immutable: true
data:
  secret: {{ $kept | default (randAlphaNum 48 | b64enc) | quote }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "moon.tlsSecretName" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $service := include "moon.fullname" . }}
{{- $host := include "moon.host" . }}
{{- $names := list $service (printf "%s.%s" $service .Release.Namespace) $host (printf "%s.%s" $host .Values.clusterDomain) }}
{{- $names = concat $names (list (printf "*.%s" (include "moon.domain" .)) "localhost") }}
{{- $ca := genCA (printf "%s-ca" $service) 3650 }}
{{- $node := genSignedCert $service (list "127.0.0.1") $names 3650 $ca }}
{{- $files := .Values.tls }}
{{- $data = dict $files.certFilename (b64enc $node.Cert) $files.certKeyFilename (b64enc $node.Key) $files.certCAFilename (b64enc $ca.Cert) }}
{{- end }}
---
{{ include "moon.secretHead" (list . $name) }}
immutable: true
data: {{- toYaml $data | nindent 2 }}
{{- end }}
