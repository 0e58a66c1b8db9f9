{{- $name := include "moon.fullname" . -}}
# For clients: any data node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "moon.selector" . | nindent 4 }}
    app.kubernetes.io/component: data
  ports:
    - {name: redis, port: {{ .Values.service.ports.redis }}, targetPort: redis}
    - {name: redis-cluster, port: {{ .Values.service.ports.cluster }}, targetPort: redis-cluster}
    - {name: redis-sentinel, port: {{ .Values.service.ports.sentinel }}, targetPort: redis-sentinel}
---
# Gives each node a name. Nodes find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "moon.labels" . | nindent 4 }}
    moon.internal/service: headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "moon.selector" . | nindent 4 }}
  ports:
    - {name: rpc, port: 21920}
    - {name: http, port: 21940}
{{- if eq .Values.architecture "replication" }}
---
# While this name resolves, no node stops if the majority needs it. Unlike a file or a flag, its change reaches a terminating pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "moon.guardName" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  {{- if .Values.unsafeRestarts }}
  # An alias of a name that does not exist. `kubectl apply` would not delete a Service that is left out.
  type: ExternalName
  externalName: none.{{ include "moon.domain" . }}
  {{- else if .Values.witness.enabled }}
  # For the upgrade from 0.6.0, whose data nodes stop when an upgraded witness answers here.
  selector:
    {{- include "moon.selector" . | nindent 4 }}
    moon.internal/revision: guarded
  {{- end }}
  ports:
    - {name: rpc, port: 21920}
{{- end }}
