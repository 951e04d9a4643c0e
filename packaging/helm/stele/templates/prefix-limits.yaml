{{- with .Values.prefixLimits }}
{{- /*
A running member ignores an invalid file, but does not start with one, so the next restart would reveal the mistake.
These are the member's checks that the schema cannot express.
*/}}
{{- /* For each unit, the largest number that fits into 64 bits. */}}
{{- $maxima := dict "" "18446744073709551615" "K" "18446744073709551" "M" "18446744073709" "G" "18446744073" }}
{{- $maxima = merge $maxima (dict "KI" "18014398509481983" "MI" "17592186044415" "GI" "17179869183") }}
{{- $seen := dict }}
{{- range .limits }}
{{- $rule := printf "prefix %q with depth %d" .prefix (int .depth) }}
{{- if hasKey $seen $rule }}
{{- fail (printf "prefixLimits has two rules for the %s" $rule) }}
{{- end }}
{{- $_ := set $seen $rule true }}
{{- $isExempt := eq (.mode | default $.Values.prefixLimits.mode | default "enforce") "exempt" }}
{{- if eq $isExempt (or (hasKey . "max-keys") (hasKey . "max-bytes")) }}
{{- fail (printf "prefixLimits: for the %s, set max-keys or max-bytes, or else the mode exempt" $rule) }}
{{- end }}
{{- range $setting, $limit := pick . "max-keys" "max-bytes" }}
{{- $number := toJson $limit | regexFind "[0-9][0-9.e+]*" }}
{{- $unit := toJson $limit | regexFind "[kKMG]i?" | upper }}
{{- if include "stele.exceeds" (list $number (get $maxima $unit)) }}
{{- fail (printf "prefixLimits: for the %s, %s does not fit into 64 bits" $rule $setting) }}
{{- end }}
{{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "stele.name" $ }}-prefix-limits
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "stele.labels" $ | nindent 4 }}
data:
  limits.yaml: | {{- toYaml . | nindent 4 }}
{{- end }}
