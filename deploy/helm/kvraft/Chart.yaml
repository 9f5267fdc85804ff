apiVersion: v2
name: kvraft
description: A replicated store for messaging back ends
type: application
version: 1.0.0
appVersion: 1.0.0
# Requires StatefulSet start ordinals (1.27) and the pod-index label (1.28).
kubeVersion: ">=1.28.0-0"
