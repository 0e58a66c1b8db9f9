{{/* The configuration file, which is equal on all nodes. */}}
{{- define "moon.config" -}}
{{ include "moon.settings" . }}
cluster_secret_file=/secrets/cluster/secret
{{- if .Values.auth.enabled }}
password_file=/secrets/auth/password
{{- end }}
{{- if .Values.tls.enabled }}
tls_cert=/secrets/tls/{{ .Values.tls.certFilename }}
tls_key=/secrets/tls/{{ .Values.tls.certKeyFilename }}
tls_ca=/secrets/tls/{{ .Values.tls.certCAFilename }}
tls_name={{ include "moon.host" . }}
{{- if .Values.tls.authClients }}
tls_clients=all
{{- end }}
{{- end }}
{{ end }}

{{/* The part of the configuration file that needs no Secret. */}}
{{- define "moon.settings" -}}
{{- $name := include "moon.fullname" . -}}
cluster={{ $name }}
data=/data
rpc_plaintext=anywhere
protected_mode={{ .Values.auth.enabled | ternary "on" "off" }}
strict_ports=on
sentinel_port_offset=100
replica_port_offset=200
{{- if eq .Values.architecture "replication" }}
stop_guard={{ include "moon.guardName" . }}.{{ .Release.Namespace }}.svc
{{- end }}
{{- range $id := until (eq .Values.architecture "standalone" | ternary 1 3) }}
{{- if and $.Values.witness.enabled (eq $id 2) }}
node2ip={{ $name }}-witness-0.{{ include "moon.domain" $ }}
node2witness=on
{{- else }}
node{{ $id }}ip={{ $name }}-{{ $id }}.{{ include "moon.domain" $ }}
node{{ $id }}resp=21930
{{- end }}
node{{ $id }}port=21920
node{{ $id }}http=21940
node{{ $id }}listen=::
{{- end }}
{{- $defaults := dict "hello_server" "redis" }}
{{- /* Beside one of these keys, the formula does not apply, and the node derives max_memory from its cgroup. */}}
{{- if not (pick .Values.config "memory_budget" "container_memory_percent") }}
{{- $_ := set $defaults "max_memory" (printf "%sMiB" (include "moon.maxMemoryMiB" .)) }}
{{- end }}
{{- range $key, $value := mergeOverwrite $defaults .Values.config }}
{{ $key }}={{ include "moon.configValue" $value }}
{{- end }}
{{- end }}

{{/* YAML reads `on` as a boolean, and Helm would print 1000000 as 1e+06. */}}
{{- define "moon.configValue" -}}
{{- if kindIs "bool" . }}{{ ternary "on" "off" . }}
{{- else if kindIs "string" . }}{{ . }}
{{- else }}{{ toJson . }}
{{- end }}
{{- end }}

{{/* A node needs 1.5 times max_memory, 72 MiB, and a memory budget of a quarter of max_memory or at least 128 MiB. */}}
{{- define "moon.maxMemoryMiB" -}}
{{- $limit := include "moon.limitMiB" . | int }}
{{- min (div (mul (sub $limit 200) 2) 3) (div (mul (sub $limit 72) 4) 7) }}
{{- end }}

{{- define "moon.limitMiB" -}}
{{- include "moon.mebibytes" .Values.resources.limits.memory }}
{{- end }}

{{/* Converts a quantity of Kubernetes. */}}
{{- define "moon.mebibytes" -}}
{{- $quantity := include "moon.configValue" . }}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $number := regexFind "^[0-9.]+" $quantity }}
{{- div (mulf $number (get $units (trimPrefix $number $quantity)) | int64) 1048576 }}
{{- end }}

{{/* Converts a size of the configuration file. */}}
{{- define "moon.configMiB" -}}
{{- $size := include "moon.configValue" . | lower | nospace }}
{{- $number := regexFind "^[0-9]*" $size }}
{{- $units := dict "" 1 "kib" 1024 "mib" 1048576 "gib" 1073741824 "kb" 1024 "mb" 1048576 "gb" 1073741824 }}
{{- divf (mulf $number (get $units (trimPrefix $number $size))) 1048576 | floor | int64 }}
{{- end }}
