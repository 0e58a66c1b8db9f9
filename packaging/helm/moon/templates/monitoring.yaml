{{- $name := include "moon.fullname" . }}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "moon.labels" . | fromYaml) .Values.metrics.serviceMonitor.additionalLabels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "moon.selector" . | nindent 6 }}
      moon.internal/service: headless
  endpoints:
    - port: http
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ include "moon.host" . }}
        ca:
          secret: {name: {{ include "moon.tlsSecretName" . | quote }}, key: {{ .Values.tls.certCAFilename | quote }}}
        {{- if .Values.tls.authClients }}
        cert:
          secret: {name: {{ include "moon.tlsSecretName" . | quote }}, key: {{ .Values.tls.certFilename | quote }}}
        keySecret: {name: {{ include "moon.tlsSecretName" . | quote }}, key: {{ .Values.tls.certKeyFilename | quote }}}
        {{- end }}
      {{- end }}
      # The alerts expect this job, and an instance that stays the same when a pod gets a new address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: kvserver}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
{{- /* Each selector gets the labels of this release, so that two releases do not alert for each other. Alertmanager routes by the namespace. */}}
{{- $scope := printf "namespace=%q,service=\"%s-headless\"" .Release.Namespace $name }}
{{- $metric := `\b(up|kv_\w+)` }}
{{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- range $rules.groups }}
{{- range .rules }}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- $scoped := regexReplaceAll (print $metric `\{`) .expr (printf "${1}{%s," $scope) }}
{{- $_ := set . "expr" (regexReplaceAll (print $metric `([^\w{]|$)`) $scoped (printf "${1}{%s}${2}" $scope)) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "moon.labels" . | fromYaml) .Values.metrics.prometheusRule.additionalLabels | toYaml | nindent 4 }}
spec: {{- toYaml $rules | nindent 2 }}
{{- end }}
