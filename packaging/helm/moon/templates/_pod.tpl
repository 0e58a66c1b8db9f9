{{/* The fields that the pods of the nodes share with the pod of the check before an upgrade. */}}
{{- define "moon.podBasics" -}}
automountServiceAccountToken: false
# The variables of a Service named kvserver would be read as keys of the configuration file.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with concat ((.Values.global).imagePullSecrets | default list) .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The configuration file is an annotation of the pod. So a pod that an upgrade has not reached yet restarts with its old file. */}}
{{- define "moon.configVolume" -}}
name: config
downwardAPI:
  items:
    - path: kv.conf
      fieldRef:
        fieldPath: metadata.annotations['moon.internal/config']
{{- end }}

{{/* The template of the pods of a StatefulSet. It takes the chart's context and the component, which is `data` or `witness`. */}}
{{- define "moon.pod" -}}
{{- $component := index . 1 }}
{{- $isWitness := eq $component "witness" }}
{{- with index . 0 -}}
{{- $waitsForWitness := and .Values.witness.enabled (not $isWitness) -}}
metadata:
  {{- $labels := dict "app.kubernetes.io/component" $component }}
  labels: {{- merge $labels (include "moon.selector" . | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 4 }}
  {{- $annotations := dict "moon.internal/config" (include "moon.config" .) }}
  {{- if and .Values.auth.enabled .Values.auth.password (not .Values.auth.existingSecret) }}
  {{- $_ := set $annotations "checksum/password" (print (include "moon.host" .) .Values.auth.password | sha256sum) }}
  {{- end }}
  {{- if .Values.metrics.enabled }}
  {{- $scheme := .Values.tls.enabled | ternary "https" "http" }}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "21940" "prometheus.io/scheme" $scheme) }}
  {{- end }}
  annotations: {{- merge $annotations .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "moon.podBasics" . | nindent 2 }}
  terminationGracePeriodSeconds: {{ add 30 (ternary .Values.witness.waitSeconds 0 $waitsForWitness) }}
  {{- $selector := dict "matchLabels" (include "moon.selector" . | fromYaml) | toJson }}
  affinity:
    {{- with .Values.affinity }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector: {{ $selector }}
    {{- end }}
  topologySpreadConstraints:
    {{- with .Values.topologySpreadConstraints }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {{ $selector }}
    {{- end }}
  containers:
    - name: kvserver
      image: {{ include "moon.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["--id={{ $isWitness | ternary "2" "$(NODE)" }}", --file=/etc/kvserver/kv.conf]
      env:
        - name: NODE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        # `kvctl restore -` copies its input to a temporary file, and only the volume is writable.
        - {name: TMPDIR, value: /data}
        {{- with .Values.extraEnvVars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: rpc, containerPort: 21920}
        - {name: http, containerPort: 21940}
        {{- if not $isWitness }}
        - {name: redis, containerPort: 21930}
        - {name: redis-cluster, containerPort: 31930}
        - {name: redis-sentinel, containerPort: 22030}
        - {name: redis-replica, containerPort: 22130}
        {{- end }}
      {{- $scheme := .Values.tls.enabled | ternary "HTTPS" "HTTP" }}
      startupProbe:
        httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        failureThreshold: 300
      livenessProbe:
        httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
      {{- if $waitsForWitness }}
      # Kubernetes upgrades both StatefulSets at once, but only one voter may be down. So the witness goes first:
      # the Service below answers only when a witness with the newest template is ready.
      lifecycle:
        preStop:
          exec:
            command:
              - /usr/bin/kvctl
              - --secret-file=/secrets/cluster/secret
              {{- if .Values.tls.enabled }}
              - --tls-ca=/secrets/tls/{{ .Values.tls.certCAFilename }}
              - --tls-cert=/secrets/tls/{{ .Values.tls.certFilename }}
              - --tls-key=/secrets/tls/{{ .Values.tls.certKeyFilename }}
              - --tls-name={{ include "moon.host" . }}
              {{- end }}
              - --endpoints={{ include "moon.fullname" . }}-witness.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:21920
              - health
              - --wait={{ .Values.witness.waitSeconds }}s
      {{- else if not $isWitness }}
      # The Service needs a moment to stop sending new connections to this pod.
      lifecycle:
        preStop:
          sleep: {seconds: 2}
      {{- end }}
      resources: {{ $isWitness | ternary .Values.witness.resources .Values.resources | toJson }}
      securityContext: {{ toJson .Values.containerSecurityContext }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/kvserver, readOnly: true}
        - {name: cluster, mountPath: /secrets/cluster, readOnly: true}
        {{- if .Values.auth.enabled }}
        - {name: auth, mountPath: /secrets/auth, readOnly: true}
        {{- end }}
        {{- if .Values.tls.enabled }}
        - {name: tls, mountPath: /secrets/tls, readOnly: true}
        {{- end }}
  volumes:
    - {{ include "moon.configVolume" . | indent 6 | trim }}
    - name: cluster
      secret: {secretName: {{ include "moon.clusterSecretName" . | quote }}, defaultMode: 0440}
    {{- if .Values.auth.enabled }}
    - name: auth
      secret:
        secretName: {{ include "moon.secretName" . | quote }}
        defaultMode: 0440
        items: [{key: {{ include "moon.secretPasswordKey" . | quote }}, path: password}]
    {{- end }}
    {{- if .Values.tls.enabled }}
    - name: tls
      secret: {secretName: {{ include "moon.tlsSecretName" . | quote }}, defaultMode: 0440}
    {{- end }}
{{- end }}
{{- end }}

{{/* A label value that changes whenever an upgrade restarts the witness. */}}
{{- define "moon.witnessRevision" -}}
{{ include "moon.pod" (list . "witness") | fromYaml | toJson | sha256sum | trunc 16 }}
{{- end }}
