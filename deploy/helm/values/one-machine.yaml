# For a try on one small machine. Add tls.secret, or insecure=true.
replicas: 1
spread: {hosts: none, zones: none}
resources: {limits: null, requests: {cpu: 50m, memory: 128Mi}}
