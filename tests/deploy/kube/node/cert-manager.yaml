# The fields that certificates.py implements. The rules stand in for cert-manager's webhook.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: certificates.cert-manager.io}
spec:
  group: cert-manager.io
  scope: Namespaced
  names: {kind: Certificate, plural: certificates, shortNames: [cert, certs]}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
            spec:
              type: object
              required: [secretName, issuerRef]
              x-kubernetes-validations:
                - rule: "has(self.commonName) && self.commonName != '' || has(self.dnsNames) && size(self.dnsNames) > 0"
                  message: at least one of commonName or dnsNames must be set
              properties:
                secretName: {type: string, minLength: 1, maxLength: 253}
                issuerRef:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, minLength: 1}
                    kind: {type: string, enum: ["", Issuer, ClusterIssuer]}
                    group: {type: string, enum: ["", cert-manager.io]}
                isCA: {type: boolean}
                commonName: {type: string, maxLength: 64, pattern: "^[ -~]*$"}
                dnsNames: {type: array, items: {type: string}}
                ipAddresses: {type: array, items: {type: string}}
                usages:
                  type: array
                  items:
                    type: string
                    enum: [signing, digital signature, key encipherment, key agreement, cert sign, crl sign, server auth, client auth]
                duration:
                  type: string
                  x-kubernetes-validations:
                    - {rule: "duration(self) >= duration('1h')", message: certificate duration must be at least 1h}
                renewBefore:
                  type: string
                  x-kubernetes-validations:
                    - {rule: "duration(self) >= duration('5m')", message: certificate renewBefore must be at least 5m}
                revisionHistoryLimit: {type: integer, minimum: 1}
                privateKey:
                  type: object
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.size) || (has(self.algorithm) && self.algorithm != 'RSA'
                        ? self.algorithm == 'Ed25519' || self.size in [256, 384, 521] : self.size >= 2048 && self.size <= 8192)
                      message: unsupported key size
                  properties:
                    algorithm: {type: string, enum: [RSA, ECDSA, Ed25519]}
                    size: {type: integer}
                    encoding: {type: string, enum: [PKCS1, PKCS8]}
                    rotationPolicy: {type: string, enum: [Never, Always]}
                secretTemplate:
                  type: object
                  properties:
                    annotations: {type: object, additionalProperties: {type: string}}
                    labels: {type: object, additionalProperties: {type: string}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: issuers.cert-manager.io}
spec:
  group: cert-manager.io
  scope: Namespaced
  names: {kind: Issuer, plural: issuers}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
            spec:
              type: object
              minProperties: 1
              maxProperties: 1
              properties:
                selfSigned: {type: object}
                ca: {type: object, required: [secretName], properties: {secretName: {type: string, minLength: 1}}}
                acme: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusterissuers.cert-manager.io}
spec:
  group: cert-manager.io
  scope: Cluster
  names: {kind: ClusterIssuer, plural: clusterissuers}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
            spec:
              type: object
              minProperties: 1
              maxProperties: 1
              properties:
                selfSigned: {type: object}
                ca: {type: object, required: [secretName], properties: {secretName: {type: string, minLength: 1}}}
                acme: {type: object, x-kubernetes-preserve-unknown-fields: true}
