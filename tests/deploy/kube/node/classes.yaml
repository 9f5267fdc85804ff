# Growing a mounted ext4 needs CAP_SYS_RESOURCE, which sandboxes lack, so the expandable class is XFS.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: xfs, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: example.org/loop
allowVolumeExpansion: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: ext4}
provisioner: example.org/loop
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}
spec: {controller: traefik.io/ingress-controller}
