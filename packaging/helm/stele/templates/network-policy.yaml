{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "stele.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "stele.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "stele.podSelector" . | nindent 6 }}
  # The chart cannot know the addresses of DNS and of the backup store, so egress stays open.
  policyTypes: [Ingress]
  ingress:
    # `etcdctl --cluster` in a pod uses the client ports of the others.
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels: {{- include "stele.podSelector" . | nindent 14 }}
    - ports: [{port: 2379}]
      {{- /* An empty list would admit everything. */}}
      from: {{ $policy.clients | default (list (dict "podSelector" dict)) | toJson }}
    # The pods of `helm test`.
    - ports: [{port: 2379}]
      from:
        - podSelector:
            matchLabels: {{- include "stele.testSelector" . | nindent 14 }}
    - ports: [{port: 2381}]
      {{- with $policy.metrics }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
