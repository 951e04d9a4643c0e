{{- $name := include "stele.name" . }}
{{- $labels := merge (include "stele.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "stele.podSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        # A pod's address changes with every restart.
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
{{- if not .Values.monitoring.podMonitor }}
{{- fail "monitoring.prometheusRule needs monitoring.podMonitor, whose job the rules select" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
{{- /* The operator names a PodMonitor's job NAMESPACE/NAME. */}}
{{- $job := printf `job="%s/%s"` .Release.Namespace $name }}
{{- $members := .Files.Get "monitoring/alerts.yaml" | replace `job=~".+"` $job | fromYaml }}
{{- $claims := printf `namespace="%s",persistentvolumeclaim=~"data-%s-[0-9]+"` .Release.Namespace $name }}
{{- $volumes := .Files.Get "monitoring/volume-alerts.yaml" | replace `persistentvolumeclaim=~".+"` $claims | fromYaml }}
{{- $groups := concat $members.groups $volumes.groups }}
{{- /* The operator routes alerts by this label, and an alert about absent series has none to inherit. */}}
{{- range $groups }}
{{- range .rules }}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- if $.Values.monitoring.runbookUrl }}
{{- $anchor := .annotations.runbook_url | splitList "#" | last }}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" $.Values.monitoring.runbookUrl $anchor) }}
{{- end }}
{{- end }}
{{- end }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict) $labels (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  stele.json: {{ .Files.Get "monitoring/dashboard.json" | quote }}
{{- end }}
