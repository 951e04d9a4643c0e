{{- /*
One or two members cannot spare any, and a budget of zero would block every node drain forever. Five could spare two,
but then a failure during a drain would cost the quorum.
*/}}
{{- if ge (int .Values.replicas) 3 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "stele.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "stele.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "stele.podSelector" . | nindent 6 }}
{{- end }}
