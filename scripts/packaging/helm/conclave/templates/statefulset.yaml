{{- /*
Each node has its own StatefulSet. The pods of a single StatefulSet would share the service account and the list of
Secrets, so every machine would get the credentials of all nodes.
*/}}
{{- $values := .Values }}
{{- $hasS3Secret := or (eq $values.seal.provider "file") ($values.backup | default dict).to }}
{{- range $name, $node := .Values.nodes }}
{{- $context := dict "root" $ "name" $name }}
{{- $object := include "conclave.nodeName" $context }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "conclave.nodeMetadata" $context | nindent 2 }}
spec:
  replicas: 1
  serviceName: {{ $object }}
  # With RollingUpdate, all StatefulSets would restart their pods at once. The script restart-pods evicts one at a time.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      {{- include "conclave.nodeSelector" $context | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "conclave.nodeSelector" $context | nindent 8 }}
      annotations:
        # A node reads its configuration only at the start, so a change must make the pod outdated.
        checksum/config: {{ include "conclave.config" $context | sha256sum | quote }}
        {{- with $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $object }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      {{- with $values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with $values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- $machines := deepCopy ($values.nodeSelector | default dict) }}
      {{- if $values.zoneLabel }}
      {{- $_ := set $machines $values.zoneLabel $node.zone }}
      {{- end }}
      {{- with $machines }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: kubernetes.io/os
                    operator: In
                    values: [linux]
                  {{- with $values.image.architectures }}
                  - key: kubernetes.io/arch
                    operator: In
                    values: {{ toJson . }}
                  {{- end }}
      {{- if $values.oneNodePerMachine }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "conclave.selector" $ | nindent 18 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with $values.userId }}
        runAsUser: {{ int64 . }}
        runAsGroup: {{ int64 . }}
        fsGroup: {{ int64 . }}
        {{- end }}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: conclave
          {{- with $values.image }}
          image: {{ ternary (printf "%s@%s" .repository .digest) (printf "%s:%s" .repository (.tag | default $.Chart.AppVersion)) (ne .digest "") | quote }}
          imagePullPolicy: {{ .pullPolicy }}
          {{- end }}
          args: [server, --config, /etc/conclave/{{ if $node.maintenance }}maintenance{{ else }}conclave{{ end }}.toml]
          {{- if $hasS3Secret }}
          envFrom:
            - secretRef: {name: {{ $.Release.Name }}-s3, optional: true}
          {{- end }}
          {{- with $values.extraEnv }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: api, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: probe, containerPort: 7402}
            {{- if $values.sigv4 }}
            - {name: sigv4, containerPort: 7443}
            {{- end }}
          # /health says only that the process runs, so a sealed node is never killed.
          startupProbe:
            httpGet: {path: /health, port: probe}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div $values.startSecondsMax 5 }}
          livenessProbe:
            httpGet: {path: /health, port: probe}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          # A ready node is open and has a quorum. The Service and the disruption budget count only such nodes.
          readinessProbe:
            httpGet: {path: /ready, port: probe}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # The node serves on until the Service has dropped the pod.
            preStop:
              sleep: {seconds: 5}
          {{- with $values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # No mount has a subPath, because the kubelet never refreshes such a mount.
          volumeMounts:
            - {name: data, mountPath: /var/lib/conclave}
            - {name: cache, mountPath: /var/cache/conclave}
            - {name: run, mountPath: /run/conclave}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/conclave, readOnly: true}
            - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
            - {name: seal, mountPath: /run/secrets/seal, readOnly: true}
            {{- if $hasS3Secret }}
            - {name: conclave-s3, mountPath: /run/secrets/s3, readOnly: true}
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: cache, emptyDir: {}}
        - {name: run, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: tmp, emptyDir: {}}
        - name: config
          configMap: {name: {{ $object }}}
        # The mode is 0440: a node refuses a key that every user can read.
        - name: tls
          secret: {secretName: {{ $object }}-tls, defaultMode: 288}
        - name: seal
          {{- if $node.roleArn }}
          projected:
            defaultMode: 288
            sources:
              - serviceAccountToken: {path: token, audience: sts.amazonaws.com, expirationSeconds: 3600}
          {{- else }}
          secret: {secretName: {{ $object }}-seal, defaultMode: 288}
          {{- end }}
        {{- if $hasS3Secret }}
        - name: conclave-s3
          secret: {secretName: {{ $.Release.Name }}-s3, optional: true, defaultMode: 288}
        {{- end }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $values.storage.size }}
{{- end }}
