apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
spec:
  # Not maxUnavailable: that counts only the StatefulSets that have a pod, and so overlooks a missing pod.
  minAvailable: {{ sub (len .Values.nodes) 1 }}
  selector:
    matchLabels:
      {{- include "conclave.selector" . | nindent 6 }}
