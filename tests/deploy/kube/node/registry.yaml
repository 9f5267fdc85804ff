version: 0.1
log: {level: warn}
storage: {filesystem: {rootdirectory: /var/lab/registry}}
http:
  addr: 10.244.1.2:443
  tls: {certificate: /var/lab/registry.crt, key: /var/lab/registry.key}
