{{- if and .Values.pdb.create (eq .Values.architecture "replication") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "moon.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  minAvailable: 2
  selector:
    matchLabels: {{- include "moon.selector" . | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "moon.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "moon.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "moon.selector" . | nindent 14 }}
      ports: [{port: 21920}]
    - ports: [{port: 21930}, {port: 21940}, {port: 22030}, {port: 22130}, {port: 31930}]
{{- end }}
