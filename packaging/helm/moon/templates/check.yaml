{{- /* The Job runs before Helm creates anything, and with Argo CD also before the installation. So it needs no other object. */}}
{{- define "moon.checkPod" -}}
metadata:
  # The pod lacks the labels of the nodes, so that no Service selects it.
  labels: {{ merge (dict) .Values.podLabels .Values.commonLabels | toJson }}
  {{- /* The check opens no port, but objects to nodes on several machines without a secret and a password. */}}
  {{- $config := dict "moon.internal/config" (printf "%s\ncluster_secret=no-node-has-this-secret\npassword=unused\n" (include "moon.settings" .)) }}
  annotations: {{- merge $config .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "moon.podBasics" . | nindent 2 }}
  {{- $account := include "moon.serviceAccountName" . }}
  {{- if and (ne $account "default") (lookup "v1" "ServiceAccount" .Release.Namespace $account) }}
  # It may have the Secrets that pull the image.
  serviceAccountName: {{ quote $account }}
  {{- end }}
  restartPolicy: Never
  containers:
    - name: check
      image: {{ include "moon.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      {{- /* That file is on a volume that this pod lacks. */}}
      args: [check, /etc/kvserver/kv.conf{{ if .Values.config.traces_ca }}, --set=traces_ca={{ end }}]
      resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 500m, memory: 256Mi}}
      securityContext: {{ toJson .Values.containerSecurityContext }}
      volumeMounts:
        - {name: config, mountPath: /etc/kvserver, readOnly: true}
  volumes:
    - {{ include "moon.configVolume" . | indent 6 | trim }}
{{- end }}

{{- if not .Values.skipCheck }}
{{- $pod := include "moon.checkPod" . }}
# Before an upgrade stops any node, the new image must start and accept the new configuration.
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* `kubectl apply` keeps the Job, and cannot change it. */}}
  name: {{ include "moon.fullname" . }}-check{{ if not (include "moon.hasCluster" .) }}-{{ sha256sum $pod | trunc 6 }}{{ end }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
  annotations:
    {{- /* A failed hook leaves a rollback pending, which blocks upgrades. That is worth it only if no other node would serve on. */}}
    helm.sh/hook: pre-upgrade{{ if eq .Values.architecture "standalone" }},pre-rollback{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- if and .Values.unsafeRestarts (include "moon.hasCluster" .) }}
---
# A rollback would turn unsafeRestarts on unnoticed. Kubernetes refuses this name, and Helm shows it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: This revision has unsafeRestarts. Roll back to another one
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    helm.sh/hook: pre-rollback
{{- end }}
