# Kubernetes stops the last voter for an update even if another one is down, which can cost the majority.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-voters-are-ready
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: check
      image: {{ printf "%q" .Values.image }}
      imagePullPolicy: {{ .Values.pullPolicy }}
      command:
        - python
        - -c
        - |
          import http.client, sys
          voters, port = sys.argv[1:]
          for host in (voter.rpartition(":")[0] for voter in voters.split(",")):
              try:
                  connection = http.client.HTTPConnection(host, int(port), timeout=10)
                  connection.request("GET", "/readyz")
                  answer = connection.getresponse()
                  problem = answer.status != 200 and answer.read().decode().strip()
              except OSError as error:
                  problem = error
              if problem:
                  sys.exit(f"{host} is not ready: {problem}. Repair it first. If only this upgrade can, add --no-hooks.")
        - {{ include "hustings.voters" . | quote }}
        - {{ .Values.metricsPort | toString | quote }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
