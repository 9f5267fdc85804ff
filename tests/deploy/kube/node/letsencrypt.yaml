apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: letsencrypt}
spec:
  acme: {server: "https://acme.example.org/directory", privateKeySecretRef: {name: letsencrypt}}
