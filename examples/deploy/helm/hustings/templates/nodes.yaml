{{- range $kind, $set := .Values.nodes }}
{{- $votes := eq $kind "voter" }}
---
apiVersion: apps/v1
kind: {{ if $votes }}StatefulSet{{ else }}Deployment{{ end }}
metadata:
  name: {{ $.Release.Name }}-{{ $kind }}
  labels:
    app.kubernetes.io/name: hustings
    app.kubernetes.io/instance: {{ $.Release.Name }}
    app.kubernetes.io/component: {{ $kind }}
spec:
  {{- if or $votes (not $set.autoscaled) }}
  replicas: {{ template "hustings.replicas" $set }}
  {{- end }}
  {{- if $votes }}
  serviceName: {{ $.Release.Name }}
  # Founders wait for each other; an update still goes one by one, when the last is ready again.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: hustings
      app.kubernetes.io/instance: {{ $.Release.Name }}
      app.kubernetes.io/component: {{ $kind }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: hustings
        app.kubernetes.io/instance: {{ $.Release.Name }}
        app.kubernetes.io/component: {{ $kind }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ printf "%v" $.Values.metricsPort | printf "%q" }}
    spec:
      terminationGracePeriodSeconds: {{ $.Values.stopWithin }}
      automountServiceAccountToken: false
      # Variables of services would look like options of ours: HUSTINGS_...
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: hustings
                    app.kubernetes.io/instance: {{ $.Release.Name }}
                    app.kubernetes.io/component: {{ $kind }}
      {{- if $votes }}
      initContainers:
        # The key is copied because a mounted Secret is readable by its group, which a node refuses.
        # The hashes are linked, so that a running voter sees new and revoked tokens.
        - name: certificate
          image: {{ printf "%q" $.Values.image }}
          imagePullPolicy: {{ $.Values.pullPolicy }}
          command:
            - sh
            - -ec
            - |
              mkdir -p -m 700 /tls/ca
              install -m 600 /authority/ca.pem /authority/ca.key /tls/ca
              ln -sfn /hashes /tls/ca/tokens
              hustings certs node "$POD_NAME" "$POD_NAME.{{ template "hustings.domain" $ }}" --ca /tls/ca --out /tls/node
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: authority
              mountPath: /authority
              readOnly: true
            - name: tls
              mountPath: /tls
      {{- end }}
      containers:
        - name: node
          image: {{ printf "%q" $.Values.image }}
          imagePullPolicy: {{ $.Values.pullPolicy }}
          args:
            - node
            - --tls=/tls/node
            # Every address, of IPv6 and of IPv4.
            - --listen=[::]:{{ $.Values.port }}
            - --join={{ template "hustings.voters" $ }}
            {{- if $votes }}
            - --advertise=$(POD_NAME).{{ template "hustings.domain" $ }}:{{ $.Values.port }}
            - --voters={{ template "hustings.replicas" $set }}
            - --ca=/tls/ca
            - --admit=[::]:{{ $.Values.admitPort }}
            - --slots=0
            {{- else }}
            - --advertise=[$(POD_IP)]:{{ $.Values.port }}
            - --name=$(POD_NAME)
            - --token=@/token/token
            - --slots={{ $.Values.slots }}
            {{- end }}
            - --data-dir=/data/node
            - --grace={{ $.Values.grace }}
            - --metrics=[::]:{{ $.Values.metricsPort }}
            - --metrics-open
            {{- range $.Values.tasks }}
            - --tasks={{ . }}
            {{- end }}
            {{- $store := $.Values.externalStore | default dict }}
            {{- if or $store.url $store.claim }}
            - {{ $store.url | default "/store" | print "--external-store=" | quote }}
            {{- end }}
            {{- range $.Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with $store.secret }}
          envFrom:
            - secretRef:
                name: {{ quote . }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            {{- if not $votes }}
            - name: HUSTINGS_LIMITS__RUNNER_MEMORY
              value: "{{ template "hustings.runnerMemory" $ }}"
            {{- end }}
            {{- with $.Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: grpc
              containerPort: {{ $.Values.port }}
            - name: metrics
              containerPort: {{ $.Values.metricsPort }}
            {{- if $votes }}
            - name: admit
              containerPort: {{ $.Values.admitPort }}
            {{- end }}
          startupProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: {{ printf "%v" $set.cpu | printf "%q" }}
              memory: {{ $set.memory }}
              {{- if not $votes }}
              ephemeral-storage: {{ $set.storage }}
              {{- end }}
            limits:
              memory: {{ $set.memory }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            {{- if $store.claim }}
            - name: store
              mountPath: /store
            {{- end }}
            - name: tls
              mountPath: /tls
            - name: tmp
              mountPath: /tmp
            {{- if $votes }}
            - name: hashes
              mountPath: /hashes
              readOnly: true
            {{- else }}
            - name: token
              mountPath: /token
              readOnly: true
            {{- end }}
      volumes:
        {{- with $store.claim }}
        - name: store
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        - name: tls
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
        - name: tmp
          emptyDir: {}
        {{- if $votes }}
        - name: authority
          secret:
            secretName: {{ $.Values.secrets.authority }}
            defaultMode: 0440
        - name: hashes
          secret:
            secretName: {{ $.Values.secrets.tokenHashes }}
            defaultMode: 0440
        {{- else }}
        - name: data
          emptyDir: {}
        - name: token
          secret:
            secretName: {{ $.Values.secrets.workerToken }}
            defaultMode: 0440
        {{- end }}
  {{- if $votes }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $set.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $set.storage }}
  {{- end }}
{{- end }}
