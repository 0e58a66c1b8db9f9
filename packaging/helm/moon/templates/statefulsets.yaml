{{- include "moon.refuseValues" . }}
{{- include "moon.refuseChanges" . }}
{{- if not .Values.unsafeRestarts }}{{ include "moon.refuseRisks" . }}{{ end }}
{{- $name := include "moon.fullname" . }}
{{- range $component := .Values.witness.enabled | ternary (list "witness" "data") (list "data") }}
{{- $isWitness := eq $component "witness" }}
{{- $pod := include "moon.pod" (list $ $component) | fromYaml }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}{{ if $isWitness }}-witness{{ end }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "moon.labels" $ | nindent 4 }}
  {{- if not $isWitness }}
  annotations:
    moon.internal/chart: {{ $.Chart.Name | quote }}
  {{- end }}
spec:
  replicas: {{ $isWitness | ternary 1 (include "moon.dataNodes" $) }}
  serviceName: {{ $name }}-headless
  # A new cluster forms when all of its nodes run.
  podManagementPolicy: Parallel
  # The Service and the other nodes find a restarted node before the next one stops.
  minReadySeconds: 3
  selector:
    matchLabels:
      {{- include "moon.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template: {{- toYaml $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
        # Kubernetes refuses a change of this template, which also protects users of `helm template`.
        annotations: {{- include "moon.fixedValues" $ | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "moon.storageClass" $ }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.persistence.size | quote }}
{{- end }}
