# Gives every voter a name of its own; clients connect to the voters' names.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    app.kubernetes.io/name: hustings
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  clusterIP: None
  # Founders find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: hustings
    app.kubernetes.io/instance: {{ .Release.Name }}
  ports:
    - name: grpc
      port: {{ .Values.port }}
    - name: metrics
      port: {{ .Values.metricsPort }}
---
# The address in the workers' token.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-admit
  labels:
    app.kubernetes.io/name: hustings
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  selector:
    app.kubernetes.io/name: hustings
    app.kubernetes.io/instance: {{ .Release.Name }}
    app.kubernetes.io/component: voter
  ports:
    - name: admit
      port: {{ .Values.admitPort }}
      targetPort: admit
