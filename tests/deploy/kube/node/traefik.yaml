global: {checkNewVersion: false, sendAnonymousUsage: false}
log: {level: INFO, noColor: true}
entryPoints:
  web: {address: "10.244.1.1:80"}
  websecure: {address: "10.244.1.1:443", http: {tls: {}}}
providers:
  kubernetesIngress: {ingressEndpoint: {ip: 10.244.1.1}}
  file: {filename: /var/lab/node/traefik-options.yaml}
