apiVersion: v2
name: hustings
description: A self-electing task cluster for Python, inside TLS, its state on disk.
type: application
version: 0.3.1
appVersion: "0.1.0"
kubeVersion: ">=1.25.0-0"
